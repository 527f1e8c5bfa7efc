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

	"weir/internal/connector/badinput"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// readUntilIdle reads until r ends or has been idle for a minute, and then closes it. Skipped input is reported with
// the body "!".
func readUntilIdle(t *testing.T, r stream.Reader) (result readResult) {
	t.Helper()
	defer r.Close()
	var tally badinput.Counter
	ctx, cancel := context.WithTimeout(tally.NewContext(t.Context(), slog.New(slog.DiscardHandler), nil), time.Minute)
	defer cancel()
	var last stream.Position
	for {
		before, _ := tally.Stats()
		out, mark, err := r.Next(ctx)
		switch after, _ := tally.Stats(); {
		case err == io.EOF:
			result.history, result.err = r.(stream.HistoryReader).ReadHistory(ctx, last, true)
			return result
		case errors.Is(err, context.DeadlineExceeded):
			return result
		case err == stream.ErrGap && after == before+1:
			out.Body = []byte("!")
		case err != nil:
			t.Fatalf("after %.100q: %v", result.bodies, err)
		}
		last = slices.Clone(mark)
		result.bodies = append(result.bodies, string(out.Body))
		result.positions = append(result.positions, last)
	}
}

// newWatchTap returns a watching tap over files or objects with the given texts, which are ready to be read. It must
// run in a synctest bubble.
func newWatchTap(t *testing.T, onDisk bool, cfg text.Config, texts map[string]string) (_ stream.RereadTap, partition string) {
	cfg.Watch = true
	if !onDisk {
		tap := (&memoryStore{texts: texts}).newTap(cfg, "*")
		return tap, tap.Partition
	}
	dir := t.TempDir()
	for name, content := range texts {
		taptest.WriteFile(t, dir, name, content)
	}
	tap := taptest.Must(NewGlobTap([]string{dir + "/*"}, cfg)).(*filesTap)
	taptest.Must(tap.Listing(true))
	time.Sleep(filelist.WatchQuietPeriod)
	return tap, tap.Partition
}

// A watching tap continues after each kind of bad input. It yields the same records from any position, and afterwards
// has nothing left to read.
func TestWatchSkipsBadInput(t *testing.T) {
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
		"truncated":       {lines, "1", cut("2\nhalf"), "3\n", "1 2 ! 3"},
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
					tap, part := newWatchTap(t, way%2 == 0, tc.cfg, map[string]string{"a": tc.a, "b": tc.b, "c": tc.c})
					all := readUntilIdle(t, taptest.Must(tap.SkipHistory(nil).Open(t.Context(), part, nil)))
					if got := strings.NewReplacer("\n", " ", `{"k":"`, "", `","v":"a"}`, "").Replace(strings.Join(all.bodies, " ")); got != tc.want {
						t.Fatalf("read %.200q, want %q", got, tc.want)
					}
					again := taptest.Must(tap.SkipHistory(nil).(stream.Comparer).Again(t.Context(), part, all.positions[0]))
					readUntilIdle(t, again).expectBodies(t, strings.Join(all.bodies, " "))
					for i, at := range append([]stream.Position{nil}, all.positions...) {
						rest := readUntilIdle(t, taptest.Must(tap.SkipHistory(nil).Open(t.Context(), part, at))).expectBodies(t, strings.Join(all.bodies[i:], " "))
						if taptest.Must(tap.Unread(t.Context(), part, rest.history)) {
							t.Errorf("after a restart at record %d, input is left", i)
						}
					}
				})
			})
		}
	}
}

func TestRestOfRepairedObjectIsRead(t *testing.T) {
	packed := taptest.Compress(t, ".gz", "1\n2")
	s := &memoryStore{texts: map[string]string{"a": packed[:len(packed)-4]}}
	tap := s.newTap(text.Config{Watch: true}, "*")
	first := readUntilIdle(t, taptest.Must(tap.Open(t.Context(), tap.Partition, nil))).expectBodies(t, "1 !")
	s.put("a", taptest.Compress(t, ".gz", "1\n2\n3\n"))
	readUntilIdle(t, taptest.Must(tap.SkipHistory(first.history).Open(t.Context(), tap.Partition, nil))).expectBodies(t, "2 3")
}

func TestFollowSkipsLongLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		long := strings.Repeat("x", 300<<10)
		path := taptest.WriteFile(t, t.TempDir(), "log", "1\n"+long)
		tap := taptest.Must(NewFollowTap(path, text.Config{RecordMax: 100}))
		time.AfterFunc(time.Second, func() { taptest.ChangeFiles(t, filepath.Dir(path), "append log x/2/") })
		all := readUntilIdle(t, taptest.Must(taptest.Open(t, tap, nil))).expectBodies(t, "1 ! 2")
		readUntilIdle(t, taptest.Must(taptest.Open(t, tap, all.positions[0]))).expectBodies(t, "! 2")
		readUntilIdle(t, taptest.Must(taptest.Open(t, tap, all.positions[1]))).expectBodies(t, "2")
	})
}

func TestTapsReportIdleReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		follow := taptest.Must(NewFollowTap(dir+"/log", text.Config{}))
		watch := taptest.Must(NewGlobTap([]string{dir + "/*"}, text.Config{Watch: true})).(*filesTap)
		check := func(ofFollow, ofWatch string) {
			t.Helper()
			readUntilIdle(t, taptest.Must(taptest.Open(t, follow, nil)))
			taptest.Must(watch.Unread(t.Context(), watch.Partition, nil))
			for _, pair := range [][2]string{{follow.(interface{ Idle() string }).Idle(), ofFollow}, {watch.Idle(), ofWatch}} {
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
