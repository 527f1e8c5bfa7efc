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

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// memoryStore is an in-memory Store. All its objects have the same time, like S3 objects that were written within one
// second.
type memoryStore struct {
	mu     sync.Mutex
	texts  map[string]string // by key
	denied string            // key of an object to which access is denied
	opened int
}

func (s *memoryStore) put(key, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.texts[key] = text
}

func (s *memoryStore) List(_ context.Context, prefix string, deep bool, each func(filelist.Object) bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(s.texts)) {
		o := filelist.Object{Path: "s3://b/" + key, Size: int64(len(s.texts[key])), Written: time.Unix(1e9, 0), Version: s.texts[key]}
		if rest, ok := strings.CutPrefix(o.Path, prefix); ok && (deep || !strings.Contains(rest, "/")) && !each(o) {
			break
		}
	}
	return nil
}

func (s *memoryStore) Stat(context.Context, string) (filelist.Object, error) {
	return filelist.Object{}, fs.ErrNotExist
}

func (s *memoryStore) Away() error { return nil }

func (s *memoryStore) Open(o filelist.Object, offset int64) filelist.Download {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened++
	return &memoryDownload{s, o, strings.NewReader(o.Version[min(offset, o.Size):])}
}

type memoryDownload struct {
	store  *memoryStore
	object filelist.Object
	text   io.Reader
}

func (d *memoryDownload) Read(_ context.Context, b []byte) (int, error) {
	d.store.mu.Lock()
	defer d.store.mu.Unlock()
	key := strings.TrimPrefix(d.object.Path, "s3://b/")
	switch text, has := d.store.texts[key]; {
	case !has:
		return 0, fs.ErrNotExist
	case key == d.store.denied:
		return 0, fs.ErrPermission
	case text != d.object.Version:
		return 0, filelist.ErrReplaced
	}
	return d.text.Read(b)
}

func (d *memoryDownload) Close() {}

func (s *memoryStore) newTap(cfg text.Config, patterns ...string) objectsTap {
	for i := range patterns {
		patterns[i] = "s3://b/" + patterns[i]
	}
	return taptest.Must(NewObjectsTap(s, patterns, cfg)).(objectsTap)
}

// These equal the constants of package inputfile.
const (
	maxPrefetches      = 32
	objectHeadBytes    = 256 << 10
	minObjectHeadBytes = 512
)

// readResult is what a reader returned up to its first error.
type readResult struct {
	bodies    []string
	headers   []map[string]string
	positions []stream.Position
	history   []byte // set at EOF
	err       error  // nil if the reader reached EOF
}

func readPartition(t *testing.T, tap stream.Tap, partition string, at stream.Position) (result readResult) {
	r, err := tap.Open(t.Context(), partition, at)
	if err != nil {
		return readResult{err: err}
	}
	defer r.Close()
	for {
		out, position, err := r.Next(t.Context())
		if err == io.EOF {
			result.history, err = r.(stream.HistoryReader).ReadHistory(t.Context(), nil, true)
			result.err = err
			return result
		} else if result.err = err; err != nil {
			return result
		}
		result.bodies, result.headers, result.positions = append(result.bodies, string(out.Body)), append(result.headers, maps.Clone(out.Header)), append(result.positions, slices.Clone(position))
	}
}

func (r readResult) expectBodies(t *testing.T, bodies string) readResult {
	t.Helper()
	if got := strings.Join(r.bodies, " "); r.err != nil || got != bodies {
		t.Fatalf("read %q, error %v; want %q", got, r.err, bodies)
	}
	return r
}

func TestObjectsMatchAsFilesDo(t *testing.T) {
	s := &memoryStore{texts: map[string]string{"d/": "", "d/empty": ""}}
	for _, key := range []string{"d/b", "d/a", "d/.h", "d/e/f", "d/.e/g", "da", "x[1]"} {
		s.texts[key] = key
	}
	for patterns, want := range map[string]string{
		"d/*": "d/a d/b", "d/**": "d/a d/b d/e/f", "d/.*": "d/.h", "d*": "da", "*/*/?": "d/e/f", "**/f": "d/e/f", "d/{b,a,z}": "d/b d/a",
		"da d/b d/*": "da d/b d/a", "x[1]": "x[1]",
	} {
		tap := s.newTap(text.Config{}, strings.Fields(patterns)...)
		readPartition(t, tap, tap.Partition, nil).expectBodies(t, want)
	}
	s.put("d/part-00000001", "output")
	tap := s.newTap(text.Config{Series: []string{"s3://b/d/part-{n}"}}, "d/*")
	readPartition(t, tap, tap.Partition, nil).expectBodies(t, "d/a d/b")
	tap = s.newTap(text.Config{}, "d/*", "d")
	if err := readPartition(t, tap, tap.Partition, nil).err; stream.ExitCode(err) != 78 || err.Error() != "s3://b/d matches no object" {
		t.Errorf("a pattern without a match: %v", err)
	}
}

// Resuming from any position yields the records after it, with the same headers.
func TestObjectsResume(t *testing.T) {
	s := &memoryStore{texts: map[string]string{"a": "k\n1\n2\n", "b": "", "c": "k\n3\n4", "d": "k\n5\n"}}
	for _, cfg := range []text.Config{{Origin: &text.Origin{}, Numbered: true}, {CSV: true, Numbered: true}, {Files: true}, {Block: true, BlockBytes: 4}} {
		tap := s.newTap(cfg, "*")
		all := readPartition(t, tap, tap.Partition, nil)
		if all.err != nil || len(all.positions) < 4 {
			t.Fatalf("%+v: %q, %v", cfg, all.bodies, all.err)
		}
		for i, mark := range all.positions {
			rest := readPartition(t, tap, tap.Partition, mark).expectBodies(t, strings.Join(all.bodies[i+1:], " "))
			if fmt.Sprint(rest.headers) != fmt.Sprint(all.headers[i+1:]) {
				t.Errorf("%+v: headers %v behind record %d of %v", cfg, rest.headers, i, all.headers)
			}
			readPartition(t, tap.SkipHistory(rest.history), tap.Partition, nil).expectBodies(t, "")
		}
		r, err := tap.Again(t.Context(), tap.Partition, all.positions[0])
		if err != nil {
			t.Fatalf("%+v: %v", cfg, err)
		}
		_ = r.Close()
	}
}

// Together the ranges hold each line once, wherever their bounds are. A second run reads only what was appended to an
// object.
func TestObjectRanges(t *testing.T) {
	tier.Slow(t)
	random := rand.New(rand.NewPCG(1, 2))
	for round := range 40 {
		s, content, want, ledgers := &memoryStore{texts: map[string]string{}}, "", []string(nil), map[string][]byte{}
		tap := s.newTap(text.Config{Shared: true, Origin: &text.Origin{}}, "*")
		tap.Objects.RangeBytes = int64(1 + round)
		for range 2 {
			for want = nil; len(want) < 12; {
				line := strings.Repeat("x", random.IntN(25))
				want, content = append(want, fmt.Sprint("s3://b/big ", len(content), " ", line)), content+line+"\n"
			}
			s.put("big", content)
			var got []string
			for _, partition := range taptest.Must(tap.Partitions(t.Context())) {
				before := tap.SkipHistory(ledgers[partition])
				h := readPartition(t, before, partition, nil)
				for i, mark := range h.positions {
					got = append(got, fmt.Sprint(h.headers[i][text.HeaderPath], " ", h.headers[i][text.HeaderLine], " ", h.bodies[i]))
					readPartition(t, before, partition, mark).expectBodies(t, strings.Join(h.bodies[i+1:], " "))
				}
				ledgers[partition] = h.history
			}
			if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
				t.Fatalf("ranges of %d bytes: %q, want %q", tap.Objects.RangeBytes, got, want)
			}
		}
	}
}

// An object may appear, or be replaced, with a time that is no later than those in the listing.
func TestObjectsThatSeemOldAreRead(t *testing.T) {
	for key, want := range map[string]string{"a": "new 1 3", "b": "new 3", "c": "new 3", "d": "new", "e": "3 new"} {
		s := &memoryStore{texts: map[string]string{"b": "1\n", "c": "2\n", "d": "3\n"}}
		tap := s.newTap(text.Config{}, "*")
		at := readPartition(t, tap, tap.Partition, nil).positions[1]
		s.put(key, "new\n")
		if err := readPartition(t, tap, tap.Partition, at).err; !errors.Is(err, stream.ErrReset) {
			t.Fatalf("%s: error %v, want a reset", key, err)
		}
		readPartition(t, tap.SkipHistory(taptest.Must(tap.ReadHistory(t.Context(), tap.Partition, nil, at))), tap.Partition, nil).expectBodies(t, want)
	}
}

func TestObjectReplacedWhileRead(t *testing.T) {
	content := strings.Repeat("old line\n", 3*objectHeadBytes/9)
	for _, shared := range []bool{false, true} {
		s := &memoryStore{texts: map[string]string{"a": content}}
		tap := s.newTap(text.Config{Shared: shared, Block: true}, "a")
		tap.Objects.RangeBytes = 2 * objectHeadBytes
		partition := tap.Partition
		if shared {
			partition += fmt.Sprint("#", tap.BucketOfHash(filepos.HashPath("s3://b/a")))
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

func TestDeniedObjectIsLeftForLaterRun(t *testing.T) {
	s := &memoryStore{texts: map[string]string{"a": "1\n", "b": "2\n", "c": "3\n"}, denied: "b"}
	tap := s.newTap(text.Config{}, "*")
	h := readPartition(t, tap, tap.Partition, nil).expectBodies(t, "1 3")
	if n, first := tap.Unreadable(tap.Partition); n != 1 || first != "s3://b/b: permission denied" {
		t.Errorf("%d unreadable: %s", n, first)
	}
	s.denied, tap = "", s.newTap(text.Config{}, "*")
	readPartition(t, tap.SkipHistory(h.history), tap.Partition, nil).expectBodies(t, "2")
}

func TestObjectsArePrefetched(t *testing.T) {
	s := &memoryStore{texts: map[string]string{}}
	for i := range 3 * maxPrefetches {
		s.texts[fmt.Sprint(i)] = "line\n"
	}
	tap := s.newTap(text.Config{}, "*")
	if _ = taptest.Must(tap.Open(t.Context(), tap.Partition, nil)).Close(); s.opened != 1+maxPrefetches {
		t.Errorf("%d objects were opened for the first, want %d", s.opened, 1+maxPrefetches)
	}
}

func TestObjectsLag(t *testing.T) {
	s := &memoryStore{texts: map[string]string{"a": "1\n2\n", "b": "3\n"}}
	tap := s.newTap(text.Config{}, "*")
	h := readPartition(t, tap, tap.Partition, nil)
	for i, at := range append([]stream.Position{nil}, h.positions...) {
		want := stream.Lag{Unit: stream.LagBytes, Behind: int64(6 - 2*i), Total: 6, Files: []int64{2, 2, 1, 0}[i]}
		if got, err := tap.Lag(t.Context(), tap.Partition, at); got != want || err != nil {
			t.Errorf("after %d lines: %+v, %v; want %+v", i, got, err, want)
		}
	}
}

// Partitions open at different times, as after a takeover. The later ones must not silently read another version.
func TestRangesHaveOneVersion(t *testing.T) {
	for _, content := range []string{"3\n4\n", "3\n"} {
		s := &memoryStore{texts: map[string]string{"a": "1\n2\n"}}
		tap := s.newTap(text.Config{Shared: true}, "*")
		tap.Objects.RangeBytes = 2
		partition := func(key string, i uint64) string {
			return fmt.Sprint(tap.Partition, "#", tap.BucketOfHash(filepos.HashPath("s3://b/"+key)+i))
		}
		taptest.Must(tap.Partitions(t.Context()))
		first := readPartition(t, tap, partition("a", 0), nil).expectBodies(t, "1")
		s.put("a", content)
		if h := readPartition(t, tap, partition("a", 1), nil); !strings.Contains(fmt.Sprint(h.err), "replaced while its ranges were read") {
			t.Errorf("the second range has %q, and the error %v", h.bodies, h.err)
		}
		s.put("late", "5\n6\n")
		h := readPartition(t, tap, partition("late", 0), nil)
		if n, _ := tap.Unreadable(partition("late", 0)); n != 1 || len(h.bodies) > 0 {
			t.Errorf("%d objects are left for the next run, and %q was read", n, h.bodies)
		}
		readPartition(t, tap.SkipHistory(first.history), partition("a", 0), nil).expectBodies(t, "3") // a later run
	}
}

// A node that starts lists the new version, and rereads only the partitions that are already done.
func TestRangeIsNotDoneWithAnOldVersion(t *testing.T) {
	for change, fails := range map[string]bool{"none": false, "replaced": true, "deleted": false} {
		s := &memoryStore{texts: map[string]string{"a": "1\n2\n"}}
		tap := s.newTap(text.Config{Shared: true}, "*")
		tap.Objects.RangeBytes = 2
		r := taptest.Must(tap.Open(t.Context(), fmt.Sprint(tap.Partition, "#", tap.BucketOfHash(filepos.HashPath("s3://b/a"))), nil))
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
		_, err := r.(stream.HistoryReader).ReadHistory(t.Context(), nil, true)
		if fails != (err != nil) || fails && !strings.Contains(err.Error(), "s3://b/a: it was replaced while its ranges were read") {
			t.Errorf("change %s: the error is %v", change, err)
		}
	}
}

// A shared partition would have to wait for the leader to assign it.
func TestObjectsOfOneNodeAreNotShared(t *testing.T) {
	for _, shared := range []bool{false, true} {
		if got := new(memoryStore).newTap(text.Config{Shared: shared}, "*").Shared(); got != shared {
			t.Errorf("Shared is %v, want %v", got, shared)
		}
	}
}

func TestOrderedObjectsKeepStoredPartitioning(t *testing.T) {
	s := &memoryStore{texts: map[string]string{"a": "1\n", "b": "2\n", "c": "3\n"}}
	for name, tc := range map[string]struct {
		logged     []string
		partitions int
	}{
		"a first run":                 {nil, 1},
		"another pattern was divided": {[]string{"s3://b/x*#7"}, 1},
		"it was divided":              {[]string{"s3://b/*#7"}, 3},
	} {
		tap := taptest.Must(NewOrderedObjectsTap(s, []string{"s3://b/*"}, text.Config{Shared: true})).(objectsTap)
		tap.Conform(tc.logged)
		if got := taptest.Must(tap.Partitions(t.Context())); len(got) != tc.partitions || !tap.Shared() {
			t.Errorf("%s: partitions %q, shared %v", name, got, tap.Shared())
		}
	}
	divided := s.newTap(text.Config{Shared: true}, "*")
	divided.Conform([]string{"s3://b/*"})
	readPartition(t, divided, "s3://b/*", nil).expectBodies(t, "1 2 3")
}

func TestGrownObjectIsDeniedForAWhile(t *testing.T) {
	s := &memoryStore{texts: map[string]string{"a": "1\n"}}
	tap := s.newTap(text.Config{}, "*")
	h := readPartition(t, tap, tap.Partition, nil)
	s.put("a", "1\n2\n")
	s.denied = "a"
	for _, key := range []string{"b", "c"} {
		s.put(key, key)
		h = readPartition(t, tap.SkipHistory(h.history), tap.Partition, nil).expectBodies(t, key)
	}
	s.denied = ""
	readPartition(t, s.newTap(text.Config{}, "*").SkipHistory(h.history), tap.Partition, nil).expectBodies(t, "2")
}

func TestWatchedObjectIsDeniedWhileRead(t *testing.T) {
	s := &memoryStore{texts: map[string]string{"a": strings.Repeat("line\n", objectHeadBytes), "b": "2\n"}}
	tap := s.newTap(text.Config{Watch: true}, "*")
	r := taptest.Must(tap.Open(t.Context(), tap.Partition, nil))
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
	h := readPartition(t, tap.SkipHistory(taptest.Must(tap.ReadHistory(t.Context(), tap.Partition, nil, at))), tap.Partition, nil).expectBodies(t, "2")
	s.denied = ""
	rest := readPartition(t, s.newTap(text.Config{Watch: true}, "*").SkipHistory(h.history), tap.Partition, nil)
	if got := lines + len(rest.bodies); got != objectHeadBytes {
		t.Errorf("read %d lines of %d: %v", got, objectHeadBytes, rest.err)
	}
}
