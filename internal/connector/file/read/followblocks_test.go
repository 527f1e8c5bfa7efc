package read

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

// blocksOf starts a tap of blocks as its runner does, where the log has a ledger, and an acked position or else the first one. It returns
// the ledger of the generation that it reads, and the blocks that are there.
func blocksOf(t *testing.T, path string, ledger []byte, acked, first stream.Position) (_ []byte, blocks string, marks []stream.Position) {
	t.Helper()
	tp := taptest.Must(NewFollowTap(path, text.Config{Block: true})).(stream.RereadTap)
	var err error
	if acked != nil {
		_, err = tp.Beyond(ledger).Open(t.Context(), path, acked)
	} else if first != nil {
		_, err = tp.Beyond(ledger).(stream.Comparer).Again(t.Context(), path, first)
	}
	if acked != nil || first != nil {
		if !errors.Is(err, stream.ErrReset) {
			t.Fatalf("a generation has a second reader, whose blocks sinks would drop: %v", err)
		}
		ledger = taptest.Must(tp.Ledger(t.Context(), path, ledger, acked))
	}
	r := taptest.Must(taptest.Open(t, tp.Beyond(ledger), nil))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // of the bubble
	defer cancel()
	for {
		out, at, err := r.Next(ctx)
		if ctx.Err() != nil {
			return ledger, blocks, marks
		} else if err != nil {
			t.Fatal(err)
		}
		blocks, marks = blocks+"["+strings.ReplaceAll(string(out.Body), "\n", " ")+"]", append(marks, bytes.Clone(at))
	}
}

// The first start reads two lines and a half. The second gets all that was not acked, and so does a third if nothing more was acked.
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
				ledger, got, marks := blocksOf(t, path, nil, nil, nil)
				if got != "[a b]" {
					t.Fatalf("the first start reads %s", got)
				}
				rotate(t, dir, tc.change)
				var acked stream.Position
				if tc.acked {
					acked = marks[0]
				}
				for _, start := range []string{"second", "third"} {
					if ledger, got, marks = blocksOf(t, path, ledger, acked, marks[0]); got != tc.want {
						t.Fatalf("the %s start reads %s, want %s", start, got, tc.want)
					}
					acked = nil
				}
			})
		})
	}
}

// Lines must not go on in the generation of blocks: their numbers were given.
func TestFollowLinesAfterBlocks(t *testing.T) {
	path := taptest.WriteFile(t, t.TempDir(), "log", "a\nb\n")
	at := taptest.PositionAfter(t, taptest.Must(NewFollowTap(path, text.Config{Block: true})), 1)
	if _, err := taptest.Open(t, taptest.Must(NewFollowTap(path, text.Config{})), at); !errors.Is(err, stream.ErrReset) {
		t.Errorf("%v, want a reset", err)
	}
}
