package read

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// runs reads the one partition of a tap as its runner does, with a new tap for each run.
type runs struct {
	t      *testing.T
	make   func() (stream.Tap, error)
	ledger []byte
	at     stream.Position
	resets int
	input  stream.Input
}

func (r *runs) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// run reads so many records, or all for -1, and returns their lines. A run that is killed leaves only its position.
func (r *runs) run(records int, killed bool) (lines []string) {
	r.t.Helper()
	ctx := r.t.Context()
	made, err := r.make()
	r.must(err)
	parts, err := made.Partitions(ctx)
	r.must(err)
	tp, part := made.(stream.RereadTap), parts[0]
	defer func() { r.input = tp.Input(part) }()
	for {
		unread, err := tp.Unread(ctx, part, r.ledger)
		if r.must(err); !unread && r.at == nil {
			return lines
		}
		in, err := tp.Beyond(r.ledger).Open(ctx, part, r.at)
		if errors.Is(err, stream.ErrReset) {
			r.ledger, err = tp.Ledger(ctx, part, r.ledger, r.at)
			r.must(err)
			r.at = nil
			r.resets++
			continue
		}
		for r.must(err); err == nil && records != 0; records-- {
			var out stream.Out
			var at stream.Position
			if out, at, err = in.Next(ctx); err == nil {
				lines, r.at = append(lines, strings.Split(string(out.Body), "\n")...), bytes.Clone(at)
			}
		}
		done := err == io.EOF
		if r.must(in.Close()); !done {
			r.must(err)
		}
		if done || !killed {
			r.ledger, err = in.(stream.LedgerReader).Ledger(ctx, r.at, done)
			r.must(err)
		}
		if !done {
			return lines
		}
		r.at = nil
	}
}

// The first run reads a, b and c, or acked lines of them. The second reads what is new, and the third nothing.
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
				changeFiles(t, dir, "write a a1/a2/a3/;write b b1/b2/b3/;write c c1/c2/c3")
				made := file(dir + "/" + tc.path)
				if tc.path == "*" {
					made = globOf(dir + "/*")
				}
				r := runs{t: t, make: func() (stream.Tap, error) { return made(cfg) }}
				r.run(tc.acked, false)
				changeFiles(t, dir, tc.change)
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
			r := runs{t: t, make: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, tc.cfg) }}
			var got []string
			for _, texts := range [][3]string{tc.before, tc.behind} {
				changeFiles(t, dir, "")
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

// Runs are killed or stopped anywhere, and files come and go meanwhile. Each line is read once, and no generation ends early: its
// records would get other numbers.
func TestRunsReadEachLineOnce(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		dir, cfg := t.TempDir(), text.Config{Block: rapid.Bool().Draw(rt, "block"), BlockBytes: 9}
		r := runs{t: t, make: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, cfg) }}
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
				for f := (found{}); f.changed <= newest; { // until the clock of the files has moved
					f, _, _ = stat(taptest.WriteFile(t, dir, name, content))
				}
			}
			files, _ := toRead(dir + "/*")
			for _, path := range files {
				f, _, _ := stat(path)
				newest = max(newest, f.changed)
			}
			got = append(got, r.run(rapid.IntRange(1, 9).Draw(rt, "records"), rapid.Bool().Draw(rt, "killed"))...)
		}
		got = append(got, r.run(-1, false)...)
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) || r.resets > 0 {
			rt.Errorf("after %d resets the lines are %q, want %d", r.resets, got, len(want))
		}
	})
}

// The last position of a release without ledgers tells what it has read.
func TestLedgerOfAnOldPosition(t *testing.T) {
	for path, want := range map[string]string{"a": "a3", "*": "new"} {
		dir := t.TempDir()
		changeFiles(t, dir, "write a a1/a2/;write b b1/")
		made, change, records := file(dir+"/a"), "append a a3/", 2
		if path == "*" {
			made, change, records = globOf(dir+"/*"), "write 0 new/", 3
		}
		r := runs{t: t, make: func() (stream.Tap, error) { return made(text.Config{}) }}
		tp, err := r.make()
		r.must(err)
		r.ledger, err = tp.(stream.RereadTap).Ledger(t.Context(), dir+"/"+path, nil, taptest.PositionAfter(t, tp, records))
		r.must(err)
		if unread, err := tp.(stream.RereadTap).Unread(t.Context(), dir+"/"+path, r.ledger); unread || err != nil {
			t.Errorf("%s: unread is %t, %v", path, unread, err)
		}
		changeFiles(t, dir, change)
		if got := strings.Join(r.run(-1, false), " "); got != want {
			t.Errorf("%s: the second run reads %q, want %q", path, got, want)
		}
	}
}

// A watched file is read when it has been quiet. The ledger keeps only a short memory of those that are gone.
func TestWatch(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		made, err := NewGlobTap([]string{dir + "/*"}, text.Config{Watch: true})
		r := runs{t: t, make: func() (stream.Tap, error) { return made, err }}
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
		size := len(r.ledger)
		for i := range 30 {
			name := fmt.Sprint(99 - i)
			r.must(os.RemoveAll(dir))
			taptest.WriteFile(t, dir, name, name)
			after(4*time.Second, name)
		}
		if len(r.ledger) > size+aheadBytes+30*goneBytes {
			t.Errorf("the ledger of one file has grown from %d to %d bytes", size, len(r.ledger))
		}
	})
}

// The partitions of a shared glob share a listing.
func TestPartitionsShareAListing(t *testing.T) {
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "a", "")
	made, _ := NewGlobTap([]string{dir + "/*"}, text.Config{Shared: true})
	tp := made.(*filesTap)
	if _, err := tp.Partitions(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range bucketsMax {
		if _, err := tp.Unread(t.Context(), fmt.Sprint(tp.partition, "#", i), nil); err != nil {
			t.Fatal(err)
		}
		tp.lister.last.stale = time.Now().Add(time.Hour)
	}
	if n := tp.lister.begun.Load(); n > 2 {
		t.Errorf("%d partitions made %d listings", bucketsMax, n)
	}
}
