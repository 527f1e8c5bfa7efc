package read

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/badinput"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// drain reads until a reader ends or rests for a minute, and closes it. An item that was set aside has the body "!".
func drain(t *testing.T, r stream.Reader) (h haul) {
	t.Helper()
	defer r.Close()
	var tally badinput.Counter
	ctx, cancel := context.WithTimeout(tally.NewContext(t.Context(), slog.New(slog.DiscardHandler)), time.Minute)
	defer cancel()
	var last stream.Position
	for {
		before, _ := tally.Stats()
		out, mark, err := r.Next(ctx)
		switch after, _ := tally.Stats(); {
		case err == io.EOF:
			h.ledger, h.err = r.(stream.LedgerReader).Ledger(ctx, last, true)
			return h
		case errors.Is(err, context.DeadlineExceeded):
			return h
		case err == stream.ErrGap && after == before+1:
			out.Body = []byte("!")
		case err != nil:
			t.Fatalf("after %.100q: %v", h.bodies, err)
		}
		last = slices.Clone(mark)
		h.bodies = append(h.bodies, string(out.Body))
		h.marks = append(h.marks, last)
	}
}

// watched returns a tap with watch of these objects or files, which are complete by then. It needs a synctest bubble.
func watched(t *testing.T, onDisk bool, cfg text.Config, texts map[string]string) (_ stream.RereadTap, partition string) {
	cfg.Watch = true
	if !onDisk {
		tap := (&shop{texts: texts}).tap(cfg, "*")
		return tap, tap.partition
	}
	dir := t.TempDir()
	for name, content := range texts {
		taptest.WriteFile(t, dir, name, content)
	}
	tap := taptest.Must(NewGlobTap([]string{dir + "/*"}, cfg)).(*filesTap)
	taptest.Must(tap.listing(true))
	time.Sleep(watchQuiet)
	return tap, tap.partition
}

// A watched tap continues after each kind of bad item. From any position it gives the same records, and then it has nothing left.
func TestWatchSetsAside(t *testing.T) {
	tier.Slow(t)
	long := strings.Repeat("x", 300<<10)
	cut := func(content string) string {
		packed := taptest.Compress(t, ".gz", content)
		return packed[:len(packed)-4]
	}
	lines := text.Config{RecordMax: 100}
	rows := text.Config{RecordMax: 100, CSV: true}
	for name, tc := range map[string]struct {
		cfg           text.Config
		a, b, c, want string
	}{
		"long lines":      {lines, long + "\n1\n", "2\n" + long, "3\n" + long, "! 1 2 ! 3 !"},
		"cut short":       {lines, "1", cut("2\nhalf"), "3\n", "1 2 ! 3"},
		"all are bad":     {lines, cut(""), "PK\x03\x04", "\xff\xfex\x00", "! ! !"},
		"another format":  {lines, "PK\x03\x04", "", "1\n", "! 1"},
		"half a document": {text.Config{JSON: true}, "[\n{},\n{}\n", "1\n", "2\n", "! 1 2"},
		"a large file":    {text.Config{RecordMax: 100, Files: true}, "1", long, "2", "1 ! 2"},
		"bad rows":        {rows, "k,v\n1,a\n\n\"2\n2\"\n3,a\n", "k,v\n4,a\n5,\"a\n6,a\n", "k,v\n7,a\n8," + long + "\n9,a\n0", "1 ! 3 4 ! 6 7 ! 9 !"},
		"bad tables":      {rows, "{\"k\":1}\n", cut("k,v\n1,a\n2\n3,a\n4,\"a\nb"), "k,v\n5,a\n", "! 1 ! 3 ! 5"},
		"UTF-16 rows":     {rows, "", taptest.EncodeUTF16("\ufeffk,v\r\n1,a\r\n2,"+long+"\r\n3,a\r\n", false), cut(""), "1 ! 3 !"},
	} {
		for way := range 4 {
			tc.cfg.Block = way >= 2 && !tc.cfg.Files
			t.Run(fmt.Sprint(name, way), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					tap, part := watched(t, way%2 == 0, tc.cfg, map[string]string{"a": tc.a, "b": tc.b, "c": tc.c})
					all := drain(t, taptest.Must(tap.Beyond(nil).Open(t.Context(), part, nil)))
					if got := strings.NewReplacer("\n", " ", `{"k":"`, "", `","v":"a"}`, "").Replace(strings.Join(all.bodies, " ")); got != tc.want {
						t.Fatalf("read %.200q, want %q", got, tc.want)
					}
					again := taptest.Must(tap.Beyond(nil).(stream.Comparer).Again(t.Context(), part, all.marks[0]))
					drain(t, again).want(t, strings.Join(all.bodies, " "))
					for i, at := range append([]stream.Position{nil}, all.marks...) {
						rest := drain(t, taptest.Must(tap.Beyond(nil).Open(t.Context(), part, at))).want(t, strings.Join(all.bodies[i:], " "))
						if taptest.Must(tap.Unread(t.Context(), part, rest.ledger)) {
							t.Errorf("after a restart at record %d, input is left", i)
						}
					}
				})
			})
		}
	}
}

func TestRepairedObjectGivesItsRest(t *testing.T) {
	packed := taptest.Compress(t, ".gz", "1\n2")
	s := &shop{texts: map[string]string{"a": packed[:len(packed)-4]}}
	tap := s.tap(text.Config{Watch: true}, "*")
	first := drain(t, taptest.Must(tap.Open(t.Context(), tap.partition, nil))).want(t, "1 !")
	s.put("a", taptest.Compress(t, ".gz", "1\n2\n3\n"))
	drain(t, taptest.Must(tap.Beyond(first.ledger).Open(t.Context(), tap.partition, nil))).want(t, "2 3")
}

func TestFollowSetsALongLineAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		long := strings.Repeat("x", 300<<10)
		path := taptest.WriteFile(t, t.TempDir(), "log", "1\n"+long)
		tap := taptest.Must(NewFollowTap(path, text.Config{RecordMax: 100}))
		time.AfterFunc(time.Second, func() { changeFiles(t, filepath.Dir(path), "append log x/2/") })
		all := drain(t, taptest.Must(taptest.Open(t, tap, nil))).want(t, "1 ! 2")
		drain(t, taptest.Must(taptest.Open(t, tap, all.marks[0]))).want(t, "! 2")
		drain(t, taptest.Must(taptest.Open(t, tap, all.marks[1]))).want(t, "2")
	})
}

func TestTapsSayWhyTheyAreIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		follow := taptest.Must(NewFollowTap(dir+"/log", text.Config{})).(*followTap)
		watch := taptest.Must(NewGlobTap([]string{dir + "/*"}, text.Config{Watch: true})).(*filesTap)
		check := func(ofFollow, ofWatch string) {
			t.Helper()
			drain(t, taptest.Must(taptest.Open(t, follow, nil)))
			taptest.Must(watch.Unread(t.Context(), watch.partition, nil))
			for _, pair := range [][2]string{{follow.Idle(), ofFollow}, {watch.Idle(), ofWatch}} {
				if got, want := pair[0], pair[1]; !strings.Contains(got, want) || want == "" && got != "" {
					t.Errorf("idle for %q, want %q", got, want)
				}
			}
		}
		check("log: no such file", "matches no file")
		path := taptest.WriteFile(t, dir, "log", "1\n")
		check("", "still being written")
		if runtime.GOOS == "linux" {
			f := taptest.Must(os.OpenFile(path, os.O_WRONLY, 0))
			check("", "log is open for writing")
			f.Close()
		}
		check("", "")
	})
}
