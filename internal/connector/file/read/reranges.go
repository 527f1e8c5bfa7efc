package read

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"weir/internal/connector/text"
	"weir/stream"
)

// The ledger of a range has one entry. Its checksum is of the text from the first line of the range on.

// Input implements stream.RereadTap. The first range stands for the file.
func (t *rangesTap) Input(partition string) stream.Input {
	if s, ours := t.span(partition); !ours || s.first > 0 {
		return stream.Input{}
	}
	return t.count(partition, func(in *stream.Input) { in.Files = 1 })
}

// Unread implements stream.RereadTap.
func (t *rangesTap) Unread(_ context.Context, _ string, encoded []byte) (bool, error) {
	l, err := parseLedger(encoded)
	f, _, gone := stat(t.path)
	return gone == nil && !l.covers(f.stamp), err
}

// Ledger implements stream.RereadTap.
func (t *rangesTap) Ledger(ctx context.Context, partition string, encoded []byte, at stream.Position) ([]byte, error) {
	from, err := parseMark(at)
	if err != nil {
		return encoded, nil // nothing is acked, or the position tells nothing
	}
	src, f, err := t.source(partition)
	if errors.Is(err, fs.ErrNotExist) {
		return encoded, nil
	} else if err != nil {
		return nil, err
	}
	defer src.Close()
	e, err := entryAt(ctx, src.cfg, f, src.start, from)
	if src.end >= 0 && e.size >= src.end && e.sum != 0 && from.progress().left < 0 {
		e.id = f.id // what follows is of the next range
	}
	return ledgerOfRange(encoded, e), err
}

// ledgerOfRange returns the ledger that follows another. It remembers the earlier entry, whose file may have been rotated.
func ledgerOfRange(before []byte, e entry) []byte {
	l, _ := parseLedger(before) // Opening the range reports an error.
	if was, known := l.files[e.key]; known && was.sum != e.sum {
		l.gone = l.gone.with(goneMax, was.gone())
	}
	return ledger{files: map[uint64]entry{e.key: e}, gone: l.gone}.encode()
}

// source opens the file for a range.
func (t *rangesTap) source(partition string) (src *ranged, f found, err error) {
	s, ok := t.span(partition)
	if !ok {
		return nil, f, fmt.Errorf("open tap %s: it has no partition %s", t.path, partition)
	}
	f, _, _ = stat(t.path) // openFor says what is wrong
	f.lineage = lineageOf(f)
	src = &ranged{span: s, cfg: text.WithRowGroupRange(t.cfg, s.first, s.end)}
	src.note = func(text int64) { t.unpacked.note(partition, src.in, text) }
	src.in, err = openFor(src.cfg, nil, t.path)
	if err != nil {
		return nil, f, err
	}
	if src.in.rows() != nil {
		src.end = -1 // The text has only the rows of the range.
		return src, f, nil
	}
	src.start, err = src.firstLine()
	if err != nil {
		_ = src.Close()
		return nil, f, fmt.Errorf("read the input: %w", err)
	}
	return src, f, nil
}

// Beyond implements stream.RereadTap.
func (t *rangesTap) Beyond(ledger []byte) stream.Tap { return rangesBeyond{t, ledger} }

// rangesBeyond is a tap of ranges that leaves out what a ledger has.
type rangesBeyond struct {
	*rangesTap
	ledger []byte
}

func (t rangesBeyond) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	r, err := t.open(ctx, partition, at)
	if err != nil {
		return nil, err
	}
	t.count(partition, r.count)
	return r, nil
}

// Again implements stream.Comparer. The reader that only checks the first record does not count the file.
func (t rangesBeyond) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	r, err := t.Open(ctx, partition, nil) // before the check, so that an input which is replaced in between is found
	if err != nil {
		return nil, err
	}
	check, err := t.open(ctx, partition, first)
	if err != nil {
		_ = r.Close() // nothing was read
		return nil, err
	}
	return r, check.Close()
}

func (t rangesBeyond) open(ctx context.Context, partition string, at stream.Position) (*rangeReader, error) {
	l, err := parseLedger(t.ledger)
	if err != nil {
		return nil, err
	}
	r := text.NewFramingRule(t.cfg, text.FrameGrowingBlocks)
	from, err := resume(r, at)
	if err != nil {
		return nil, fmt.Errorf("open tap %s: %w", partition, err)
	}
	src, f, err := t.source(partition)
	if err != nil {
		return nil, err
	}
	src.place, src.passes = from, true
	kind, err := t.skip(ctx, src, f, l, len(at) == 0)
	if err == nil {
		err = src.begin(src.place.offset == 0)
	}
	if err != nil {
		_ = src.Close()
		return nil, err
	}
	src.place.listed = f.changed
	return &rangeReader{text.NewReader(t.cfg, src, r, from.before), src, f, t.ledger, kind}, nil
}

// skip moves a fresh source behind what the ledger has, or checks all text before the place of another if the file was changed. It
// returns how the file counts.
func (t rangesBeyond) skip(ctx context.Context, src *ranged, f found, l ledger, fresh bool) (func(*stream.Input), error) {
	resumed := func(in *stream.Input) { in.Resumed++ }
	if was := src.place.progress(); !fresh {
		src.all = was.all
		if was.left >= 0 && f.changed <= src.place.listed {
			return resumed, nil
		}
		had, err := readPrefix(ctx, src.cfg, nil, t.path, src.start, src.place.offset)
		src.all = had.end.all
		if err == nil && (had.behind().offset != src.place.offset || was.left >= 0 && was.all != src.all) {
			err = src.in.another(src.place)
		}
		return resumed, err
	}
	e, known := l.files[f.key]
	if !known {
		return func(in *stream.Input) { in.New++ }, nil
	}
	had, err := readPrefix(ctx, src.cfg, nil, t.path, src.start, e.size)
	if err != nil || !had.is(e) {
		text.Logger(t.cfg).Warn("a file has another content than the one that was read: it is read from its start", "file", t.path, "from", src.first)
		return func(in *stream.Input) { in.Replaced++ }, err
	}
	warnContinued(src.cfg, nil, t.path, e.size, had.behind().offset)
	if at := had.behind(); at.offset > src.start {
		src.place.offset = at.offset
		src.place.sum = at.sum
		src.all = at.all
	}
	if len(had.next) == 0 {
		return func(*stream.Input) {}, nil
	}
	return resumed, nil
}

// rangeReader is the reader of a rangesBeyond.
type rangeReader struct {
	stream.Reader
	src    *ranged
	file   found
	before []byte // the ledger
	count  func(*stream.Input)
}

// CountedFiles is as for a pass. Only the first range counts.
func (r rangeReader) CountedFiles(stream.Position) (in stream.Input) {
	if r.src.first == 0 {
		r.count(&in)
	}
	return in
}

// Ledger implements stream.LedgerReader.
func (r rangeReader) Ledger(_ context.Context, _ stream.Position, done bool) ([]byte, error) {
	if !done {
		return r.before, nil
	}
	return ledgerOfRange(r.before, r.file.entry(r.src.place.offset, r.src.all)), nil
}

// Replaced implements connector.TapCapabilities.Replaced. Unlike Input, it answers for each range of a file.
func (t *tally) Replaced(partition string) int {
	return t.count(partition, func(*stream.Input) {}).Replaced
}
