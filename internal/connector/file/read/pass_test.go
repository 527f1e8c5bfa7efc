package read

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// fakeRunner reads the only partition of a tap as the real runner does, with a new tap for each run.
type fakeRunner struct {
	t        *testing.T
	newTap   func() (stream.Tap, error)
	history  []byte
	position stream.Position
	resets   int
	input    stream.Input
}

func (r *fakeRunner) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// run reads the given number of records, or all for -1, and returns their lines. A killed run stores its position, but
// no history.
func (r *fakeRunner) run(records int, killed bool) (lines []string) {
	r.t.Helper()
	ctx := r.t.Context()
	tap, err := r.newTap()
	r.must(err)
	parts, err := tap.Partitions(ctx)
	r.must(err)
	tp, part := tap.(stream.RereadTap), parts[0]
	defer func() { r.input = tp.Input(part) }()
	for {
		unread, err := tp.Unread(ctx, part, r.history)
		if r.must(err); !unread && r.position == nil {
			return lines
		}
		in, err := tp.SkipHistory(r.history).Open(ctx, part, r.position)
		if errors.Is(err, stream.ErrReset) {
			r.history, err = tp.ReadHistory(ctx, part, r.history, r.position)
			r.must(err)
			r.position = nil
			r.resets++
			continue
		}
		for r.must(err); err == nil && records != 0; records-- {
			var out stream.Out
			var at stream.Position
			if out, at, err = in.Next(ctx); err == nil {
				lines, r.position = append(lines, strings.Split(string(out.Body), "\n")...), bytes.Clone(at)
				in.Done(at, nil)
			} else if errors.Is(err, stream.ErrGap) {
				r.position, err = bytes.Clone(at), nil
			}
		}
		done := err == io.EOF
		if r.must(in.Close()); !done {
			r.must(err)
		}
		if done || !killed {
			r.history, err = in.(stream.HistoryReader).ReadHistory(ctx, r.position, done)
			r.must(err)
		}
		if !done {
			return lines
		}
		r.position = nil
	}
}

// The first run reads a, b and c, or only some acked lines of them. The second run reads what is new, and the third
// nothing.
func TestSecondRun(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct {
		name, path string
		acked      int
		change     string
		want       string
	}{
		{"nothing", "a", -1, "", ""},
		{"a copy", "a", -1, "remove a;write a a1/a2/a3/", ""},
		{"gone", "*", -1, "remove a;remove b;remove c", ""},
		{"appended", "a", -1, "append a a4/", "a4"},
		{"replaced", "a", -1, "write new x/;rename new a", "x"},
		{"written over, as long", "a", -1, "write a x1/a2/a3/", "x1 a2 a3"},
		{"shorter", "a", -1, "write a a1/", "a1"},
		{"the last line gets its newline", "c", -1, "append c /c4/", "c4"},
		{"the last line goes on", "c", -1, "append c x/c4/", "c3x c4"},
		{"new files", "*", -1, "write 0 first/;write bb mid/;write d last/", "first mid last"},
		{"all kinds", "*", -1, "append a a4;write b x/;append c /c4/;write 0 new", "new a4 x c4"},
		{"a new file like an old one", "*", -1, "write d a1/a2/a3/", "a1 a2 a3"},
		{"renamed", "*", -1, "rename a z", ""},
		{"rotated", "*", -1, "rename b z;rename a b;write a new/", "new"},
		{"stopped: a new one before", "*", 4, "write 0 new/", "b2 b3 c1 c2 c3 new"},
		{"stopped: a new one between", "*", 4, "write bb new/", "b2 b3 c1 c2 c3 new"},
		{"stopped: a finished one grew", "*", 4, "append a a4/", "b2 b3 c1 c2 c3 a4"},
		{"stopped: all are written again", "*", 4, "write a a1/a2/a3/;write b b1/x2/b3/;write c c1/", "x2 b3 c1"},
		{"stopped: the one that is read is gone", "*", 4, "remove b", "c1 c2 c3"},
		{"stopped: the one that is read is another", "*", 4, "write b x/", "x c1 c2 c3"},
		{"stopped behind a line without newline", "c", 3, "append c /c4/", "c4"},
	} {
		for _, cfg := range []text.Config{{}, {Block: true}, {Shared: true}} {
			if cfg.Block && tc.acked > 0 || cfg.Shared && tc.path == "*" {
				continue
			}
			t.Run(fmt.Sprintf("%s, block %t, shared %t", tc.name, cfg.Block, cfg.Shared), func(t *testing.T) {
				t.Parallel()
				dir := t.TempDir()
				taptest.ChangeFiles(t, dir, "write a a1/a2/a3/;write b b1/b2/b3/;write c c1/c2/c3")
				made := fileTapFactory(dir + "/" + tc.path)
				if tc.path == "*" {
					made = globTapFactory(dir + "/*")
				}
				r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return made(cfg) }}
				r.run(tc.acked, false)
				taptest.ChangeFiles(t, dir, tc.change)
				if got := strings.Join(r.run(-1, false), " "); got != tc.want {
					t.Errorf("the second run reads %q, want %q", got, tc.want)
				}
				if got := r.run(-1, false); got != nil {
					t.Errorf("the third run reads %q", got)
				}
			})
		}
	}
}

func TestSecondRunOfOtherFormats(t *testing.T) {
	long := strings.Repeat("same\n", 40_000)
	for _, tc := range []struct {
		name, suffix   string
		cfg            text.Config
		before, behind [3]string // a, b and c
		want           string
		input          stream.Input
	}{
		{"CSV", "", text.Config{CSV: true}, [3]string{"i\n1\n", "k\n2", "m\n3\n"}, [3]string{"i\n1\n4\n", "k\n2\r\n\"5\n\"\n", "n\n3\n"},
			`{"i":"4"} {"k":"5\n"} {"n":"3"}`, stream.Input{Resumed: 2, Replaced: 1}},
		{"packed", ".gz", text.Config{}, [3]string{"1\n", "2\n", "3\n"}, [3]string{"1\n", "2\n4\n", "5\n"}, "4 5", stream.Input{Resumed: 1, Replaced: 1}},
		{"files", "", text.Config{Files: true}, [3]string{"1", "2", "3"}, [3]string{"1", "24", "5"}, "24 5", stream.Input{Replaced: 2}},
		{"one byte in the middle", "", text.Config{Block: true}, [3]string{long + "a\n" + long}, [3]string{long + "b\n" + long},
			strings.Join(strings.Fields(long+"b\n"+long), " "), stream.Input{Replaced: 1}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, tc.cfg) }}
			var got []string
			for _, texts := range [][3]string{tc.before, tc.behind} {
				taptest.ChangeFiles(t, dir, "")
				for i, content := range texts {
					if tc.suffix != "" {
						content = taptest.Compress(t, tc.suffix, content)
					}
					taptest.WriteFile(t, dir, "abc"[i:i+1]+tc.suffix, content)
				}
				got = r.run(-1, false)
			}
			if tc.input.Several, tc.input.Files = true, 3; strings.Join(got, " ") != tc.want || r.input != tc.input {
				t.Errorf("the second run reads %.80q of %+v, want %.80q of %+v", got[:min(9, len(got))], r.input, tc.want, tc.input)
			}
		})
	}
}

// Runs are killed or stopped at random points, while files are added and removed. Each line must be read once. No
// generation may end early, since its records would get different numbers.
func TestRunsReadEachLineOnce(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		dir, cfg := t.TempDir(), text.Config{Block: rapid.Bool().Draw(rt, "block"), BlockBytes: 9}
		r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, cfg) }}
		var want, got []string
		var newest int64
		for range 4 {
			for range rapid.IntRange(1, 3).Draw(rt, "files") {
				name, content := fmt.Sprint(rapid.IntRange(0, 9).Draw(rt, "name"), "-", len(want)), ""
				for range rapid.IntRange(1, 4).Draw(rt, "lines") {
					want = append(want, fmt.Sprint(len(want)))
					content += want[len(want)-1] + "\n"
				}
				content = content[:len(content)-rapid.IntRange(0, 1).Draw(rt, "no newline")]
				for f := (filelist.File{}); f.Ctime <= newest; { // Repeat until the file system's clock has advanced.
					f, _, _ = filelist.Stat(taptest.WriteFile(t, dir, name, content))
				}
			}
			files, _ := filepath.Glob(dir + "/*")
			for _, path := range files {
				f, _, _ := filelist.Stat(path)
				newest = max(newest, f.Ctime)
			}
			got = append(got, r.run(rapid.IntRange(1, 9).Draw(rt, "records"), rapid.Bool().Draw(rt, "killed"))...)
		}
		got = append(got, r.run(-1, false)...)
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) || r.resets > 0 {
			rt.Errorf("after %d resets the lines are %q, want %d", r.resets, got, len(want))
		}
	})
}

// Releases without read histories stored only a position, from which the history is reconstructed.
func TestHistoryFromLegacyPosition(t *testing.T) {
	for path, want := range map[string]string{"a": "a3", "*": "new"} {
		dir := t.TempDir()
		taptest.ChangeFiles(t, dir, "write a a1/a2/;write b b1/")
		made, change, records := fileTapFactory(dir+"/a"), "append a a3/", 2
		if path == "*" {
			made, change, records = globTapFactory(dir+"/*"), "write 0 new/", 3
		}
		r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return made(text.Config{}) }}
		tp, err := r.newTap()
		r.must(err)
		r.history, err = tp.(stream.RereadTap).ReadHistory(t.Context(), dir+"/"+path, nil, taptest.PositionAfter(t, tp, records))
		r.must(err)
		if unread, err := tp.(stream.RereadTap).Unread(t.Context(), dir+"/"+path, r.history); unread || err != nil {
			t.Errorf("%s: unread is %t, %v", path, unread, err)
		}
		taptest.ChangeFiles(t, dir, change)
		if got := strings.Join(r.run(-1, false), " "); got != want {
			t.Errorf("%s: the second run reads %q, want %q", path, got, want)
		}
	}
}

// A watched file is read once it has stopped changing. The history keeps only a short list of removed files.
func TestWatch(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		made, err := NewGlobTap([]string{dir + "/*"}, text.Config{Watch: true})
		r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return made, err }}
		after := func(d time.Duration, want string) {
			t.Helper()
			got := r.run(-1, false)
			for ; d > 0; d -= time.Second {
				time.Sleep(time.Second)
				got = append(got, r.run(-1, false)...)
			}
			if strings.Join(got, " ") != want {
				t.Fatalf("read %q, want %q", got, want)
			}
		}
		after(5*time.Second, "")
		for _, content := range []string{"a", "a1\na", "a1\na2\n"} {
			taptest.WriteFile(t, dir, "z", content)
			after(2*time.Second, "")
		}
		after(time.Second, "a1 a2")
		size := len(r.history)
		for i := range 30 {
			name := fmt.Sprint(99 - i)
			r.must(os.RemoveAll(dir))
			taptest.WriteFile(t, dir, name, name)
			after(4*time.Second, name)
		}
		if len(r.history) > size+16+30*filepos.DepartedFileBytes { // 16 bytes mark the start of the departed files.
			t.Errorf("the ledger of one file has grown from %d to %d bytes", size, len(r.history))
		}
	})
}

func TestPartitionsShareAListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // The clock stands still, so no listing expires.
		dir := t.TempDir()
		taptest.WriteFile(t, dir, "a", "")
		made, _ := NewGlobTap([]string{dir + "/*"}, text.Config{Shared: true})
		tp := made.(*filesTap)
		if _, err := tp.Partitions(t.Context()); err != nil {
			t.Fatal(err)
		}
		for i := range filelist.MaxBuckets {
			if _, err := tp.Unread(t.Context(), fmt.Sprint(tp.Partition, "#", i), nil); err != nil {
				t.Fatal(err)
			}
		}
		if n := taptest.Must(tp.Listing(false)).Seq; n > 2 {
			t.Errorf("%d partitions made %d listings", filelist.MaxBuckets, n)
		}
	})
}
