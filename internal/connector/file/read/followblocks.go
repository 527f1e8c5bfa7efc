package read

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync/atomic"

	"weir/internal/connector/text"
	"weir/stream"
)

// followBlocks follows a file, and makes one record of the lines that are there. Where such a block ends depends on the moment, so no
// reader can number records as an earlier one did. Sinks would drop its blocks for others that had their numbers. Therefore a generation
// has one reader: the next one only repeats the noted cuts, if any, and the ledger takes the acked position to the new generation.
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

// recutError is the reset of a later reader of a generation that has no cuts to repeat.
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
		return t.recut(append([]byte{ledgerBehind}, at...), at)
	}
	src, start := t.source(t.ledger, strconv.FormatUint(rand.Uint64(), 36))
	r := text.NewReader(t.cfg, src, text.NewRule(t.cfg, text.CutRead), start)
	if t.cfg.LedgerDir == "" {
		return r, nil
	}
	return &cutWriter{Reader: r, src: src, path: t.cutsPath(), log: src.log, start: start}, nil
}

// source returns the text after a ledger, and its offset in the partition. Its positions have the name of their generation.
func (t followBlocks) source(ledger []byte, generation string) (src *follower, start int64) {
	src = &follower{path: t.path, log: text.Logger(t.cfg), began: &t.began, idle: &t.reasons}
	if len(ledger) > 0 {
		if from, err := parseMark(ledger[1:]); err == nil { // else all is read again
			src.place = from
			src.lost = true
			src.again = ledger[0] == ledgerWithin
		}
	}
	src.place.how = text.NewRule(t.cfg, text.CutRead).How("follow")
	src.place.name = generation
	if src.again {
		return src, 0
	}
	return src, src.place.before
}

// Again implements stream.Comparer. More records than the first may have gone out.
func (t followBlocks) Again(_ context.Context, _ string, first stream.Position) (stream.Reader, error) {
	t.first.Store(&first)
	if len(t.ledger) > 0 {
		return t.recut(t.ledger, first)
	}
	return t.recut(append([]byte{ledgerWithin}, first...), first)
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
