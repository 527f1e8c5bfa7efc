package read

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// shop is a Store in memory. All its objects have the same time, as those of one second have in S3.
type shop struct {
	mu     sync.Mutex
	texts  map[string]string // by key
	denied string            // a key
	opened int
}

func (s *shop) put(key, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.texts[key] = text
}

func (s *shop) List(_ context.Context, prefix string, deep bool, each func(Object) bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(s.texts)) {
		o := Object{Path: "s3://b/" + key, Size: int64(len(s.texts[key])), Written: time.Unix(1e9, 0), Version: s.texts[key]}
		if rest, ok := strings.CutPrefix(o.Path, prefix); ok && (deep || !strings.Contains(rest, "/")) && !each(o) {
			break
		}
	}
	return nil
}

func (s *shop) Stat(context.Context, string) (Object, error) { return Object{}, fs.ErrNotExist }

func (s *shop) Away() error { return nil }

func (s *shop) Open(o Object, offset int64) Download {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened++
	return &purchase{s, o, strings.NewReader(o.Version[min(offset, o.Size):])}
}

type purchase struct {
	shop   *shop
	object Object
	text   io.Reader
}

func (p *purchase) Read(_ context.Context, b []byte) (int, error) {
	p.shop.mu.Lock()
	defer p.shop.mu.Unlock()
	key := strings.TrimPrefix(p.object.Path, "s3://b/")
	switch text, has := p.shop.texts[key]; {
	case !has:
		return 0, fs.ErrNotExist
	case key == p.shop.denied:
		return 0, fs.ErrPermission
	case text != p.object.Version:
		return 0, ErrReplaced
	}
	return p.text.Read(b)
}

func (p *purchase) Close() {}

func (s *shop) tap(cfg text.Config, patterns ...string) objectsTap {
	for i := range patterns {
		patterns[i] = "s3://b/" + patterns[i]
	}
	return taptest.Must(NewObjectsTap(s, patterns, cfg)).(objectsTap)
}

// haul is what a reader gave until its first error.
type haul struct {
	bodies  []string
	headers []map[string]string
	marks   []stream.Position
	ledger  []byte // at the end
	err     error  // nil: it came to the end
}

func haulOf(t *testing.T, tap stream.Tap, partition string, at stream.Position) (h haul) {
	r, err := tap.Open(t.Context(), partition, at)
	if err != nil {
		return haul{err: err}
	}
	defer r.Close()
	for {
		out, mark, err := r.Next(t.Context())
		if err == io.EOF {
			h.ledger, err = r.(stream.LedgerReader).Ledger(t.Context(), nil, true)
			h.err = err
			return h
		} else if h.err = err; err != nil {
			return h
		}
		h.bodies, h.headers, h.marks = append(h.bodies, string(out.Body)), append(h.headers, maps.Clone(out.Header)), append(h.marks, slices.Clone(mark))
	}
}

func (h haul) want(t *testing.T, bodies string) haul {
	t.Helper()
	if got := strings.Join(h.bodies, " "); h.err != nil || got != bodies {
		t.Fatalf("read %q, error %v; want %q", got, h.err, bodies)
	}
	return h
}

func TestObjectsMatchAsFilesDo(t *testing.T) {
	s := &shop{texts: map[string]string{"d/": "", "d/empty": ""}}
	for _, key := range []string{"d/b", "d/a", "d/.h", "d/e/f", "d/.e/g", "da", "x[1]"} {
		s.texts[key] = key
	}
	for patterns, want := range map[string]string{
		"d/*": "d/a d/b", "d/**": "d/a d/b d/e/f", "d/.*": "d/.h", "d*": "da", "*/*/?": "d/e/f", "**/f": "d/e/f", "d/{b,a,z}": "d/b d/a",
		"da d/b d/*": "da d/b d/a", "x[1]": "x[1]",
	} {
		tap := s.tap(text.Config{}, strings.Fields(patterns)...)
		haulOf(t, tap, tap.partition, nil).want(t, want)
	}
	s.put("d/part-00000001", "output")
	tap := s.tap(text.Config{Series: []string{"s3://b/d/part-{n}"}}, "d/*")
	haulOf(t, tap, tap.partition, nil).want(t, "d/a d/b")
	tap = s.tap(text.Config{}, "d/*", "d")
	if err := haulOf(t, tap, tap.partition, nil).err; stream.ExitCode(err) != 78 || err.Error() != "s3://b/d matches no object" {
		t.Errorf("a pattern without a match: %v", err)
	}
}

// Each position gives the records that came behind it, with their headers.
func TestObjectsResume(t *testing.T) {
	s := &shop{texts: map[string]string{"a": "k\n1\n2\n", "b": "", "c": "k\n3\n4", "d": "k\n5\n"}}
	for _, cfg := range []text.Config{{Origin: &text.Origin{}, Numbered: true}, {CSV: true, Numbered: true}, {Files: true}, {Block: true, BlockBytes: 4}} {
		tap := s.tap(cfg, "*")
		all := haulOf(t, tap, tap.partition, nil)
		if all.err != nil || len(all.marks) < 4 {
			t.Fatalf("%+v: %q, %v", cfg, all.bodies, all.err)
		}
		for i, mark := range all.marks {
			rest := haulOf(t, tap, tap.partition, mark).want(t, strings.Join(all.bodies[i+1:], " "))
			if fmt.Sprint(rest.headers) != fmt.Sprint(all.headers[i+1:]) {
				t.Errorf("%+v: headers %v behind record %d of %v", cfg, rest.headers, i, all.headers)
			}
			haulOf(t, tap.Beyond(rest.ledger), tap.partition, nil).want(t, "")
		}
		r, err := tap.Again(t.Context(), tap.partition, all.marks[0])
		if err != nil {
			t.Fatalf("%+v: %v", cfg, err)
		}
		_ = r.Close()
	}
}

// Ranges have each line once, wherever their bounds are, and a second run reads only what an object has gained.
func TestObjectRanges(t *testing.T) {
	tier.Slow(t)
	random := rand.New(rand.NewPCG(1, 2))
	for round := range 40 {
		s, content, want, ledgers := &shop{texts: map[string]string{}}, "", []string(nil), map[string][]byte{}
		tap := s.tap(text.Config{Shared: true, Origin: &text.Origin{}}, "*")
		tap.objects.each = int64(1 + round)
		for range 2 {
			for want = nil; len(want) < 12; {
				line := strings.Repeat("x", random.IntN(25))
				want, content = append(want, fmt.Sprint("s3://b/big ", len(content), " ", line)), content+line+"\n"
			}
			s.put("big", content)
			var got []string
			for _, partition := range taptest.Must(tap.Partitions(t.Context())) {
				before := tap.Beyond(ledgers[partition])
				h := haulOf(t, before, partition, nil)
				for i, mark := range h.marks {
					got = append(got, fmt.Sprint(h.headers[i][text.HeaderPath], " ", h.headers[i][text.HeaderLine], " ", h.bodies[i]))
					haulOf(t, before, partition, mark).want(t, strings.Join(h.bodies[i+1:], " "))
				}
				ledgers[partition] = h.ledger
			}
			if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
				t.Fatalf("ranges of %d bytes: %q, want %q", tap.objects.each, got, want)
			}
		}
	}
}

// An object may come, or be replaced, with a time that is no later than those of the listing.
func TestObjectsThatSeemOldAreRead(t *testing.T) {
	for key, want := range map[string]string{"a": "new 1 3", "b": "new 3", "c": "new 3", "d": "new", "e": "3 new"} {
		s := &shop{texts: map[string]string{"b": "1\n", "c": "2\n", "d": "3\n"}}
		tap := s.tap(text.Config{}, "*")
		at := haulOf(t, tap, tap.partition, nil).marks[1]
		s.put(key, "new\n")
		if err := haulOf(t, tap, tap.partition, at).err; !errors.Is(err, stream.ErrReset) {
			t.Fatalf("%s: error %v, want a reset", key, err)
		}
		haulOf(t, tap.Beyond(taptest.Must(tap.Ledger(t.Context(), tap.partition, nil, at))), tap.partition, nil).want(t, want)
	}
}

func TestObjectReplacedWhileRead(t *testing.T) {
	content := strings.Repeat("old line\n", 3*headBytes/9)
	for _, shared := range []bool{false, true} {
		s := &shop{texts: map[string]string{"a": content}}
		tap := s.tap(text.Config{Shared: shared, Block: true}, "a")
		tap.objects.each = 2 * headBytes
		partition := tap.partition
		if shared {
			partition += fmt.Sprint("#", tap.bucketOf(keyOf("s3://b/a")))
		}
		r := taptest.Must(tap.Open(t.Context(), partition, nil))
		s.put("a", "new line\n")
		var err error
		for err == nil {
			_, _, err = r.Next(t.Context())
		}
		if _ = r.Close(); !strings.Contains(err.Error(), "s3://b/a: it was replaced") || errors.Is(err, stream.ErrReset) == shared {
			t.Errorf("in ranges %v: %v", shared, err)
		}
	}
}

func TestDeniedObjectIsLeft(t *testing.T) {
	s := &shop{texts: map[string]string{"a": "1\n", "b": "2\n", "c": "3\n"}, denied: "b"}
	tap := s.tap(text.Config{}, "*")
	h := haulOf(t, tap, tap.partition, nil).want(t, "1 3")
	if n, first := tap.Unreadable(tap.partition); n != 1 || first != "s3://b/b: permission denied" {
		t.Errorf("%d unreadable: %s", n, first)
	}
	s.denied, tap = "", s.tap(text.Config{}, "*")
	haulOf(t, tap.Beyond(h.ledger), tap.partition, nil).want(t, "2")
}

func TestObjectsAreOpenedAhead(t *testing.T) {
	s := &shop{texts: map[string]string{}}
	for i := range 3 * aheadMax {
		s.texts[fmt.Sprint(i)] = "line\n"
	}
	tap := s.tap(text.Config{}, "*")
	if _ = taptest.Must(tap.Open(t.Context(), tap.partition, nil)).Close(); s.opened != 1+aheadMax {
		t.Errorf("%d objects were opened for the first, want %d", s.opened, 1+aheadMax)
	}
}

func TestObjectsLag(t *testing.T) {
	s := &shop{texts: map[string]string{"a": "1\n2\n", "b": "3\n"}}
	tap := s.tap(text.Config{}, "*")
	h := haulOf(t, tap, tap.partition, nil)
	for i, at := range append([]stream.Position{nil}, h.marks...) {
		want := stream.Lag{Unit: stream.LagBytes, Behind: int64(6 - 2*i), Total: 6, Files: []int64{2, 2, 1, 0}[i]}
		if got, err := tap.Lag(t.Context(), tap.partition, at); got != want || err != nil {
			t.Errorf("after %d lines: %+v, %v; want %+v", i, got, err, want)
		}
	}
}

// Partitions open at different times, as after a takeover. The later ones must not read another version unnoticed.
func TestRangesHaveOneVersion(t *testing.T) {
	for _, content := range []string{"3\n4\n", "3\n"} {
		s := &shop{texts: map[string]string{"a": "1\n2\n"}}
		tap := s.tap(text.Config{Shared: true}, "*")
		tap.objects.each = 2
		partition := func(key string, i uint64) string {
			return fmt.Sprint(tap.partition, "#", tap.bucketOf(keyOf("s3://b/"+key)+i))
		}
		taptest.Must(tap.Partitions(t.Context()))
		first := haulOf(t, tap, partition("a", 0), nil).want(t, "1")
		s.put("a", content)
		if h := haulOf(t, tap, partition("a", 1), nil); !strings.Contains(fmt.Sprint(h.err), "replaced while its ranges were read") {
			t.Errorf("the second range has %q, and the error %v", h.bodies, h.err)
		}
		s.put("late", "5\n6\n")
		h := haulOf(t, tap, partition("late", 0), nil)
		if n, _ := tap.Unreadable(partition("late", 0)); n != 1 || len(h.bodies) > 0 {
			t.Errorf("%d objects are left for the next run, and %q was read", n, h.bodies)
		}
		haulOf(t, tap.Beyond(first.ledger), partition("a", 0), nil).want(t, "3") // a later run
	}
}

// A node that starts lists the new version, and reads again only the partitions that are done by then.
func TestRangeIsNotDoneWithAnOldVersion(t *testing.T) {
	for change, fails := range map[string]bool{"none": false, "replaced": true, "deleted": false} {
		s := &shop{texts: map[string]string{"a": "1\n2\n"}}
		tap := s.tap(text.Config{Shared: true}, "*")
		tap.objects.each = 2
		r := taptest.Must(tap.Open(t.Context(), fmt.Sprint(tap.partition, "#", tap.bucketOf(keyOf("s3://b/a"))), nil))
		for err := error(nil); err != io.EOF; {
			if _, _, err = r.Next(t.Context()); err != nil && err != io.EOF {
				t.Fatal(err)
			}
		}
		_ = r.Close()
		switch change {
		case "replaced":
			s.put("a", "3\n4\n")
		case "deleted":
			delete(s.texts, "a")
		}
		_, err := r.(stream.LedgerReader).Ledger(t.Context(), nil, true)
		if fails != (err != nil) || fails && !strings.Contains(err.Error(), "s3://b/a: it was replaced while its ranges were read") {
			t.Errorf("change %s: the error is %v", change, err)
		}
	}
}

// A shared partition would wait for the leader to assign it.
func TestObjectsOfOneNodeAreNotShared(t *testing.T) {
	for _, shared := range []bool{false, true} {
		if got := new(shop).tap(text.Config{Shared: shared}, "*").Shared(); got != shared {
			t.Errorf("Shared is %v, want %v", got, shared)
		}
	}
}

func TestOrderedObjectsKeepTheFormOfTheLog(t *testing.T) {
	s := &shop{texts: map[string]string{"a": "1\n", "b": "2\n", "c": "3\n"}}
	for name, tc := range map[string]struct {
		logged     []string
		older      bool
		partitions int
	}{
		"a first run":                 {nil, false, 1},
		"another pattern was divided": {[]string{"s3://b/x*#7"}, false, 1},
		"it was divided":              {[]string{"s3://b/*#7"}, false, 3},
		"an older node reads too":     {nil, true, 3},
	} {
		tap := taptest.Must(NewOrderedObjectsTap(s, []string{"s3://b/*"}, text.Config{Shared: true})).(objectsTap)
		tap.Conform(tc.logged, tc.older)
		if got := taptest.Must(tap.Partitions(t.Context())); len(got) != tc.partitions || !tap.Shared() {
			t.Errorf("%s: partitions %q, shared %v", name, got, tap.Shared())
		}
	}
	divided := s.tap(text.Config{Shared: true}, "*")
	divided.Conform([]string{"s3://b/*"}, false)
	haulOf(t, divided, "s3://b/*", nil).want(t, "1 2 3")
}

func TestGrownObjectIsDeniedForAWhile(t *testing.T) {
	s := &shop{texts: map[string]string{"a": "1\n"}}
	tap := s.tap(text.Config{}, "*")
	h := haulOf(t, tap, tap.partition, nil)
	s.put("a", "1\n2\n")
	s.denied = "a"
	for _, key := range []string{"b", "c"} {
		s.put(key, key)
		h = haulOf(t, tap.Beyond(h.ledger), tap.partition, nil).want(t, key)
	}
	s.denied = ""
	haulOf(t, s.tap(text.Config{}, "*").Beyond(h.ledger), tap.partition, nil).want(t, "2")
}

func TestWatchedObjectIsDeniedWhileRead(t *testing.T) {
	s := &shop{texts: map[string]string{"a": strings.Repeat("line\n", headBytes), "b": "2\n"}}
	tap := s.tap(text.Config{Watch: true}, "*")
	r := taptest.Must(tap.Open(t.Context(), tap.partition, nil))
	defer r.Close()
	s.mu.Lock()
	s.denied = "a"
	s.mu.Unlock()
	var at stream.Position
	lines := 0
	for ; ; lines++ {
		_, next, err := r.Next(t.Context())
		if errors.Is(err, stream.ErrReset) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		at = slices.Clone(next)
	}
	h := haulOf(t, tap.Beyond(taptest.Must(tap.Ledger(t.Context(), tap.partition, nil, at))), tap.partition, nil).want(t, "2")
	s.denied = ""
	rest := haulOf(t, s.tap(text.Config{Watch: true}, "*").Beyond(h.ledger), tap.partition, nil)
	if got := lines + len(rest.bodies); got != headBytes {
		t.Errorf("read %d lines of %d: %v", got, headBytes, rest.err)
	}
}
