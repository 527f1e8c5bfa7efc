package read

import (
	"context"
	"sync/atomic"

	"weir/internal/connector/text"
	"weir/stream"
)

// followBlocks follows a file, and makes one record of the lines that are there. Where such a block ends depends on the moment, so no
// reader can number records as an earlier one did. Sinks would drop its blocks for others that had their numbers. Therefore a generation
// has one reader: the next one resets, and the ledger takes the acked position to the new generation.
type followBlocks struct {
	*followTap
	ledger []byte
	first  *atomic.Pointer[stream.Position] // what Again was last given
}

// A ledger is one of these bytes and a position.
const (
	ledgerBehind = 'b' // all before the position is acked
	ledgerWithin = 'w' // nothing is acked, and the position tells in which file the reading began
)

// recutError is the reset with which each later reader of a generation begins.
type recutError struct{}

func (recutError) Error() string {
	return "the blocks of a followed file cannot be cut again as before"
}

func (recutError) Unwrap() error { return stream.ErrReset }

// Routine says that the input has not changed, so nobody has to be warned.
func (recutError) Routine() bool { return true }

// Open begins a generation behind what the ledger has.
func (t followBlocks) Open(_ context.Context, partition string, at stream.Position) (stream.Reader, error) {
	if err := t.has(partition); err != nil {
		return nil, err
	}
	if len(at) > 0 {
		return nil, recutError{}
	}
	r := text.NewRule(t.cfg, text.CutRead)
	src := &follower{path: t.path, log: text.Logger(t.cfg), began: &t.began}
	if len(t.ledger) > 0 {
		if from, err := parseMark(t.ledger[1:]); err == nil { // else all is read again
			src.place = from
			src.lost = true
			src.again = t.ledger[0] == ledgerWithin
		}
	}
	src.place.how = r.How("follow")
	before := src.place.before
	if src.again {
		before = 0
	}
	return text.NewReader(t.cfg, src, r, before), nil
}

// Again resets too: more records than the first may have gone out.
func (t followBlocks) Again(_ context.Context, _ string, first stream.Position) (stream.Reader, error) {
	t.first.Store(&first)
	return nil, recutError{}
}

// Beyond implements stream.RereadTap.
func (t followBlocks) Beyond(ledger []byte) stream.Tap {
	t.ledger = ledger
	return t
}

// Ledger implements stream.RereadTap. If nothing was ever acked, it has the first position, since that file may have been rotated by now.
func (t followBlocks) Ledger(_ context.Context, _ string, ledger []byte, at stream.Position) ([]byte, error) {
	switch first := t.first.Swap(nil); {
	case len(at) > 0:
		return append([]byte{ledgerBehind}, at...), nil
	case len(ledger) == 0 && first != nil:
		return append([]byte{ledgerWithin}, *first...), nil
	}
	return ledger, nil
}

// Unread implements stream.RereadTap. It is the reader that waits for lines.
func (t followBlocks) Unread(context.Context, string, []byte) (bool, error) { return true, nil }

// Input implements stream.RereadTap. Watched has the node wait until the cluster keeps ledgers. Several keeps it from reading without a
// leader, by a State that may not know that the generation was begun.
func (t followBlocks) Input(partition string) stream.Input {
	ours := t.has(partition) == nil
	return stream.Input{Several: ours, Watched: ours}
}
