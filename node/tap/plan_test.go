package tap

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"weir/stream"
)

// kilobytes is a text of n lines of 1 KiB.
func kilobytes(n int) string { return strings.Repeat(strings.Repeat("x", 1023)+"\n", n) }

// sizes reads all records, and returns how many KiB each has.
func sizes(t *testing.T, r stream.Reader) (kib []int, marks []stream.Position) {
	t.Helper()
	bodies, marks, err := readAll(r)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bodies {
		kib = append(kib, (len(b)+1)>>10)
	}
	return kib, marks
}

func TestPlan(t *testing.T) {
	for _, tc := range []struct {
		cfg  Config
		size int64
		want int
	}{
		{Config{Workers: 2}, 0, blockMin},
		{Config{Workers: 2}, 1 << 20, 32 << 10},
		{Config{Workers: 2}, 7 << 20, 192 << 10},
		{Config{Workers: 64}, 1 << 20, blockMin},
		{Config{Workers: 2}, 1 << 40, blockMax},
		{Config{Workers: 2, BlockMax: 4 << 20}, 1 << 40, 4 << 20},
		{Config{Workers: 2, BlockMax: 4 << 20}, 48 << 20, 1536 << 10},
		{Config{Workers: 2, BlockMax: 4 << 20, RecordMax: 1 << 19}, 1 << 40, blockMax},
		{Config{Workers: 2, BlockMax: 4 << 20, CSV: true}, 1 << 40, blockMax},
	} {
		got := tc.cfg.plan(tc.size)
		planned := rule{cutApart, 1 << 20, got}
		if kept, _ := (rule{cutPlanned, 1 << 20, 0}).kept(planned.how()); got != tc.want || kept != planned {
			t.Errorf("%+v, %d bytes: blocks of %d, found again as %d; want %d", tc.cfg, tc.size, got, kept.block, tc.want)
		}
	}
}

// A reader with other workers, of a file that has grown, cuts as the first one did.
func TestPlannedBlocksAreRepeatable(t *testing.T) {
	dir := t.TempDir()
	path := write(t, dir, "f", kilobytes(2048))
	want := slices.Concat([]int{4, 12, 48}, slices.Repeat([]int{128}, 15), []int{64})
	for _, ledgers := range []bool{false, true} {
		tap := func(cfg Config) stream.Tap {
			if tp := must(File(path, cfg)); !ledgers {
				return tp
			} else {
				return tp.(stream.RereadTap).Beyond(nil)
			}
		}
		write(t, dir, "f", kilobytes(2048))
		got, marks := sizes(t, must(open(t, tap(Config{Block: true, Workers: 1}), nil)))
		if !slices.Equal(got, want) {
			t.Fatalf("blocks of %v KiB, want %v", got, want)
		}
		write(t, dir, "f", kilobytes(2048+64))
		grown := append(slices.Clone(want[:len(want)-1]), 128)
		for _, other := range []Config{{Block: true}, {Block: true, Workers: 9, Numbered: true}} {
			if got, _ := sizes(t, must(open(t, tap(other), marks[1]))); !slices.Equal(got, grown[2:]) {
				t.Errorf("from a mark with %+v: blocks of %v KiB", other, got)
			}
			r := must(tap(other).(stream.Comparer).Again(t.Context(), path, marks[0]))
			if got, _ := sizes(t, r); !slices.Equal(got, grown) || r.Close() != nil {
				t.Errorf("again with %+v: blocks of %v KiB", other, got)
			}
		}
	}
}

// The position is the one that release f705d50 has behind the first block of this file.
func TestRunOfAReleaseKeepsItsBlocks(t *testing.T) {
	first := must(hex.DecodeString("0377dd038b8610da4900000000dc5cd36a802080200080800400"))
	path := write(t, t.TempDir(), "f", kilobytes(1024))
	var want []int
	for before := 0; before < 1024; before += want[len(want)-1] {
		want = append(want, min(max(4, (before+63)/64), 1024-before))
	}
	tp := must(File(path, Config{Block: true, Workers: 1, BlockMax: BlockBytesMax, Numbered: true}))
	for _, tp := range []stream.Tap{tp, tp.(stream.RereadTap).Beyond(nil)} {
		if got, _ := sizes(t, must(open(t, tp, first))); !slices.Equal(got, want[1:]) {
			t.Errorf("%T: blocks of %v KiB, want %v", tp, got, want[1:])
		}
		r := must(tp.(stream.Comparer).Again(t.Context(), path, first))
		if got, _ := sizes(t, r); !slices.Equal(got, want) || r.Close() != nil {
			t.Errorf("%T again: blocks of %v KiB, want %v", tp, got, want)
		}
	}
}

func TestLargeBlocks(t *testing.T) {
	const lines = 33 << 10
	cfg := Config{Block: true, Workers: 1, BlockMax: BlockBytesMax}
	path := write(t, t.TempDir(), "f", kilobytes(lines))
	got, marks := sizes(t, must(open(t, must(File(path, cfg)), nil)))
	if slices.Max(got) != 2048 || len(got) > 22 {
		t.Errorf("a file has blocks of %v KiB", got)
	}
	if _, err := open(t, must(File(path, Config{Block: true, Workers: 1})), marks[3]); !errors.Is(err, stream.ErrReset) {
		t.Errorf("where no program takes such blocks any more: %v, want a reset", err)
	}
	f := must(os.Open(path))
	defer f.Close()
	if got, _ = sizes(t, openStdin(t, f, cfg)); slices.Max(got) != 2048 || len(got) > 27 {
		t.Errorf("stdin has blocks of %v KiB", got)
	}
}

// The limit holds for each line of a block that is larger.
func TestLongLineInALargeBlock(t *testing.T) {
	r := rule{cutPlanned, 1 << 20, 4 << 20}
	for _, length := range []int{1 << 20, 1<<20 + 1} {
		text := kilobytes(1500) + strings.Repeat("y", length) + "\nlast\n"
		bodies, _, err := readAll(&reader{src: &stdin{r: strings.NewReader(text)}, rule: r, before: 1 << 30})
		want := "<nil>"
		if length > 1<<20 {
			text, want = kilobytes(1500), "stdin: the line at byte 1536000 is longer than 1048576 bytes: raise record-max"
		}
		if len(bodies) != 1 || !bytes.Equal(joined(bodies), []byte(text)) || fmt.Sprint(err) != want {
			t.Errorf("a line of %d bytes: %d records, %v", length, len(bodies), err)
		}
	}
}

// A block of a pipe has what its writer brings at once, and does not wait for one that rests.
func TestPlannedBlocksOfAPipe(t *testing.T) {
	in, w := pipe(t)
	r := openStdin(t, in, Config{Block: true, Workers: 1, BlockMax: BlockBytesMax})
	for _, text := range []string{"one\n", kilobytes(200), "two\n"} {
		done := make(chan struct{})
		go func() { // ended by the reads below
			defer close(done)
			_, _ = w.WriteString(text)
		}()
		var got []byte
		for len(got) < len(text) {
			out, _, err := r.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			got = append(append(got, out.Body...), '\n')
		}
		if <-done; string(got) != text {
			t.Fatalf("got %.20q, want %.20q", got, text)
		}
	}
}
