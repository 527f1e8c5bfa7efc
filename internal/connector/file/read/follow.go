package read

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"weir/internal/base/glob"
	"weir/internal/connector/text"
	"weir/stream"
)

// NewFollowTap is a tap that reads the lines of a file as they are written, for ever and through rotation, like `tail -n +1
// -F`. It waits for a file that is not there or cannot be read. It reads a renamed file to its end before the file
// that takes its place. If a file is copied and truncated, it continues in the copy. Renamed files and copies may be
// packed.
//
// From a position it continues where it was, also in a rotated file, and reads what was rotated meanwhile. If that file
// is gone, the error is stream.ErrReset. ../DESIGN.md says how it knows the files.
//
// With cfg.Block a record has all lines that are there. Such a tap, like one of events, is a stream.RereadTap that continues in a new
// generation at each start. Without cfg.LedgerDir, lines that were not acked at a crash may then reach the sinks twice.
func NewFollowTap(path string, cfg text.Config) (stream.Tap, error) {
	return NewFollowFileTap(path, cfg, false)
}

// NewFollowFileTap is Follow. With fromEnd, it skips the whole lines that are there at its first start.
func NewFollowFileTap(path string, cfg text.Config, fromEnd bool) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap follow %s: %w", path, err)
	}
	if text.CompressionByName(path) != "" {
		return nil, fmt.Errorf("tap follow %s: a packed file does not grow", path)
	}
	t := &followTap{PartitionScope: text.NewPartitionScope(cfg.Shared, true), cfg: cfg, path: path, fromEnd: fromEnd}
	if cfg.Block || cfg.Events != nil {
		return newTailsTap(t, nil), nil
	}
	return t, nil
}

// followTap reads the lines of one name. Their numbers do not depend on timing, so a generation lasts across restarts.
type followTap struct {
	text.PartitionScope
	cfg     text.Config
	path    string
	fromEnd bool

	began atomic.Pointer[place] // the start of the file with which the reading began, for the lag before the first ack
	recut atomic.Pointer[place] // where other settings have stopped: with fromEnd, the next generation begins there
	reasons
}

func (t *followTap) Partitions(context.Context) ([]string, error) {
	return []string{glob.EscapeInvalidUTF8(t.path)}, nil
}

func (t *followTap) has(partition string) error {
	if partition != glob.EscapeInvalidUTF8(t.path) {
		return fmt.Errorf("open tap %s: it has no partition %s", t.path, partition)
	}
	return nil
}

func (t *followTap) lineRule() text.FramingRule { return text.NewFramingRule(t.cfg, text.FrameLines) }

func (t *followTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	if err := t.has(partition); err != nil {
		return nil, err
	}
	r := t.lineRule()
	if t.fromEnd && len(at) == 0 {
		end := endOf(t.path).place
		if was := t.recut.Load(); was != nil {
			end = *was
		}
		end.how = r.Hash("follow")
		end.name = skippedName
		return t.skipTo(ctx, partition, end.append(nil))
	}
	from, err := resume(r, at, "follow")
	if err != nil {
		if was := from; was.offset > 0 {
			t.recut.Store(&was)
		}
		return nil, fmt.Errorf("open tap %s: %w", partition, err)
	}
	from.name = ""
	src := &follower{path: t.path, cfg: t.cfg, log: text.Logger(t.cfg), place: from, began: &t.began, idle: &t.reasons}
	if from.inode != 0 || from.before > 0 {
		src.lost = true
		src.begins = !t.fromEnd // A new generation would skip to the end again.
		if err := src.search(); err != nil && !errors.Is(err, text.ErrRewind) && !errors.Is(err, text.ErrNextFile) {
			if errors.Is(err, stream.ErrReset) {
				return nil, err
			}
			src.complain(err) // the first read tries again
		}
	}
	return text.NewReader(t.cfg, src, r, from.before), nil
}

// Again finds the file as Open does, and goes back in it.
func (t *followTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	if was, _ := parseMark(first); was.name == skippedName {
		return t.skipTo(ctx, partition, first)
	}
	opened, err := t.Open(ctx, partition, first)
	if err != nil {
		return nil, err
	}
	src := followerOf(opened)
	src.again = true
	if src.in != nil {
		if err := src.rewind(); err != nil {
			_ = src.Close()
			return nil, err
		}
	}
	return text.NewReader(t.cfg, src, t.lineRule(), 0), nil
}

// Beyond implements stream.RereadTap. The ledger is a book, which has a place from another generation or from another tap of the role.
func (t *followTap) Beyond(ledger []byte) stream.Tap { return followBeyond{t, parseBook(ledger)} }

// Unread implements stream.RereadTap. It is the reader that waits for lines.
func (t *followTap) Unread(context.Context, string, []byte) (bool, error) { return true, nil }

// Input implements stream.RereadTap. The tap counts no files.
func (t *followTap) Input(string) stream.Input { return stream.Input{} }

// Ledger implements stream.RereadTap.
func (t *followTap) Ledger(_ context.Context, _ string, ledger []byte, at stream.Position) ([]byte, error) {
	mark, err := parseBookmark(string(at))
	if err != nil {
		return ledger, nil // Nothing is acked.
	}
	b := book{kind: ledgerBehind, entries: map[string]string{keyOnly: string(mark.append(nil))}}
	b.remember(parseBook(ledger).gone()...)
	return b.ledger(), nil
}

// followBeyond is a followTap whose generations begin at the bookmark of a book.
type followBeyond struct {
	*followTap
	book book
}

func (t followBeyond) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	return t.remember(t.open(ctx, partition, at))
}

// Again implements stream.Comparer.
func (t followBeyond) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	return t.remember(t.followTap.Again(ctx, partition, first))
}

func (t followBeyond) open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	if len(at) > 0 || t.book.kind != ledgerBehind {
		return t.followTap.Open(ctx, partition, at)
	}
	from, _ := parseBookmark(t.book.entries[keyOnly]) // Without one, all is read.
	from.how = t.lineRule().Hash("follow")
	from.name = skippedName
	r, err := t.skipTo(ctx, partition, from.place.append(nil))
	if errors.Is(err, stream.ErrReset) { // That file is gone.
		r, err = t.followTap.Open(ctx, partition, nil)
		if err == nil && !t.fromEnd {
			followerOf(r).place.listed = from.listed // Those that were rotated after it come first.
		}
	}
	return r, err
}

// Lag implements stream.LagTap. Until something of a generation is acked, the book has the position.
func (t followBeyond) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	if len(acked) == 0 && t.book.kind == ledgerBehind {
		acked = stream.Position(t.book.entries[keyOnly])
	}
	return t.followTap.Lag(ctx, partition, acked)
}
