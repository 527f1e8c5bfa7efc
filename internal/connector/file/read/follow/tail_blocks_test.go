package follow

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// readAvailableBlocks starts a tap that follows in blocks, as the runner would with a stored history and either an
// acked position or the first position. It returns the history of the generation that it reads, and the available
// blocks.
func readAvailableBlocks(t *testing.T, path string, history []byte, acked, first stream.Position) (_ []byte, blocks string, positions []stream.Position) {
	t.Helper()
	tp := taptest.Must(newFileTap(path, text.Config{Block: true})).(stream.RereadTap)
	var err error
	if acked != nil {
		_, err = tp.SkipHistory(history).Open(t.Context(), path, acked)
	} else if first != nil {
		_, err = tp.SkipHistory(history).(stream.Comparer).Again(t.Context(), path, first)
	}
	if acked != nil || first != nil {
		if !errors.Is(err, stream.ErrReset) {
			t.Fatalf("a generation has a second reader, whose blocks sinks would drop: %v", err)
		}
		history = taptest.Must(tp.ReadHistory(t.Context(), path, history, acked))
	}
	r := taptest.Must(taptest.Open(t, tp.SkipHistory(history), nil))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // synctest time
	defer cancel()
	for {
		out, at, err := r.Next(ctx)
		if ctx.Err() != nil {
			return history, blocks, positions
		} else if err != nil {
			t.Fatal(err)
		}
		blocks, positions = blocks+"["+strings.ReplaceAll(string(out.Body), "\n", " ")+"]", append(positions, bytes.Clone(at))
	}
}

// The first start reads two and a half lines. The second delivers everything that was not acked, and so does a third if
// nothing more was acked.
func TestFollowBlocks(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct {
		name   string
		acked  bool
		change string
		want   string
	}{
		{"acked", true, "append log /d/", "[c d]"},
		{"not acked", false, "append log /d/", "[a b c d]"},
		{"acked, rotated", true, "append log /d/;rename log log.1;write log e/f/", "[c d][e f]"},
		{"not acked, rotated", false, "rename log log.1;write log e/f/", "[a b][c][e f]"},
		{"not acked, copied and truncated", false, "copy log log.1;truncate log;append log e/", "[a b][c][e]"},
		{"acked, replaced", true, "write new e/f/;rename new log", "[e f]"},
		{"not acked, replaced", false, "write new e/f/;rename new log", "[e f]"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				path := taptest.WriteFile(t, dir, "log", "a\nb\nc")
				ledger, got, marks := readAvailableBlocks(t, path, nil, nil, nil)
				if got != "[a b]" {
					t.Fatalf("the first start reads %s", got)
				}
				runRotationScript(t, dir, tc.change)
				var acked stream.Position
				if tc.acked {
					acked = marks[0]
				}
				for _, start := range []string{"second", "third"} {
					if ledger, got, marks = readAvailableBlocks(t, path, ledger, acked, marks[0]); got != tc.want {
						t.Fatalf("the %s start reads %s, want %s", start, got, tc.want)
					}
					acked = nil
				}
			})
		})
	}
}

// A tap of single lines must not continue a generation of blocks, whose sequence numbers are already used.
func TestLinesDoNotContinueBlockGeneration(t *testing.T) {
	path := taptest.WriteFile(t, t.TempDir(), "log", "a\nb\n")
	at := taptest.PositionAfter(t, taptest.Must(newFileTap(path, text.Config{Block: true})), 1)
	if _, err := taptest.Open(t, taptest.Must(newFileTap(path, text.Config{})), at); !errors.Is(err, stream.ErrReset) {
		t.Errorf("%v, want a reset", err)
	}
}
