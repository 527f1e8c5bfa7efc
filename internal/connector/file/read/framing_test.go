package read

import (
	"encoding/hex"
	"errors"
	"io"
	"os"
	"slices"
	"testing"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// readRecordSizes reads all records, and returns their sizes in KiB and their positions.
func readRecordSizes(t *testing.T, r stream.Reader) (kib []int, positions []stream.Position) {
	t.Helper()
	bodies, positions, err := taptest.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bodies {
		kib = append(kib, (len(b)+1)>>10)
	}
	return kib, positions
}

// A second reader produces the same blocks as the first, even with a different number of workers and a file that has
// grown.
func TestPlannedBlocksAreRepeatable(t *testing.T) {
	dir := t.TempDir()
	path := taptest.WriteFile(t, dir, "f", taptest.KilobyteLines(2048))
	want := slices.Concat([]int{4, 12, 48}, slices.Repeat([]int{128}, 15), []int{64})
	for _, ledgers := range []bool{false, true} {
		tap := func(cfg text.Config) stream.Tap {
			if tp := taptest.Must(NewFileTap(path, cfg)); !ledgers {
				return tp
			} else {
				return tp.(stream.RereadTap).SkipHistory(nil)
			}
		}
		taptest.WriteFile(t, dir, "f", taptest.KilobyteLines(2048))
		got, marks := readRecordSizes(t, taptest.Must(taptest.Open(t, tap(text.Config{Block: true, Workers: 1}), nil)))
		if !slices.Equal(got, want) {
			t.Fatalf("blocks of %v KiB, want %v", got, want)
		}
		taptest.WriteFile(t, dir, "f", taptest.KilobyteLines(2048+64))
		grown := append(slices.Clone(want[:len(want)-1]), 128)
		for _, other := range []text.Config{{Block: true}, {Block: true, Workers: 9, Numbered: true}} {
			if got, _ := readRecordSizes(t, taptest.Must(taptest.Open(t, tap(other), marks[1]))); !slices.Equal(got, grown[2:]) {
				t.Errorf("from a mark with %+v: blocks of %v KiB", other, got)
			}
			r := taptest.Must(tap(other).(stream.Comparer).Again(t.Context(), path, marks[0]))
			if got, _ := readRecordSizes(t, r); !slices.Equal(got, grown) || r.Close() != nil {
				t.Errorf("again with %+v: blocks of %v KiB", other, got)
			}
		}
	}
}

// The position in this test is the one that release f705d50 stores after the first block of the file.
func TestRunOfOlderReleaseKeepsItsBlocks(t *testing.T) {
	first := taptest.Must(hex.DecodeString("0377dd038b8610da4900000000dc5cd36a802080200080800400"))
	path := taptest.WriteFile(t, t.TempDir(), "f", taptest.KilobyteLines(1024))
	var want []int
	for before := 0; before < 1024; before += want[len(want)-1] {
		want = append(want, min(max(4, (before+63)/64), 1024-before))
	}
	tp := taptest.Must(NewFileTap(path, text.Config{Block: true, Workers: 1, BlockMax: text.MaxPlannedBlockBytes, Numbered: true}))
	for _, tp := range []stream.Tap{tp, tp.(stream.RereadTap).SkipHistory(nil)} {
		if got, _ := readRecordSizes(t, taptest.Must(taptest.Open(t, tp, first))); !slices.Equal(got, want[1:]) {
			t.Errorf("%T: blocks of %v KiB, want %v", tp, got, want[1:])
		}
		r := taptest.Must(tp.(stream.Comparer).Again(t.Context(), path, first))
		if got, _ := readRecordSizes(t, r); !slices.Equal(got, want) || r.Close() != nil {
			t.Errorf("%T again: blocks of %v KiB, want %v", tp, got, want)
		}
	}
}

func TestLargeBlocks(t *testing.T) {
	const lines = 33 << 10
	cfg := text.Config{Block: true, Workers: 1, BlockMax: text.MaxPlannedBlockBytes}
	path := taptest.WriteFile(t, t.TempDir(), "f", taptest.KilobyteLines(lines))
	got, marks := readRecordSizes(t, taptest.Must(taptest.Open(t, taptest.Must(NewFileTap(path, cfg)), nil)))
	if slices.Max(got) != 2048 || len(got) > 22 {
		t.Errorf("a file has blocks of %v KiB", got)
	}
	if _, err := taptest.Open(t, taptest.Must(NewFileTap(path, text.Config{Block: true, Workers: 1})), marks[3]); !errors.Is(err, stream.ErrReset) {
		t.Errorf("where no program takes such blocks any more: %v, want a reset", err)
	}
	f := taptest.Must(os.Open(path))
	defer f.Close()
	if got, _ = readRecordSizes(t, openStdin(t, f, cfg)); slices.Max(got) != 2048 || len(got) > 27 {
		t.Errorf("stdin has blocks of %v KiB", got)
	}
}

// A block from a pipe holds what the writer has sent in one burst, and does not wait for a writer that pauses.
func TestPlannedBlocksOfAPipe(t *testing.T) {
	in, w := taptest.BlockingPipe(t)
	r := openStdin(t, in, text.Config{Block: true, Workers: 1, BlockMax: text.MaxPlannedBlockBytes})
	for _, content := range []string{"one\n", taptest.KilobyteLines(200), "two\n"} {
		done := make(chan struct{})
		go func() { // Ends after the reads below.
			defer close(done)
			_, _ = w.WriteString(content)
		}()
		var got []byte
		for len(got) < len(content) {
			out, _, err := r.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			got = append(append(got, out.Body...), '\n')
		}
		if <-done; string(got) != content {
			t.Fatalf("got %.20q, want %.20q", got, content)
		}
	}
}

func openStdin(t *testing.T, in io.Reader, cfg text.Config) stream.Reader {
	return taptest.Must(taptest.Open(t, taptest.Must(text.Stdin(in, cfg)), nil))
}
