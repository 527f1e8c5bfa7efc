package text

import (
	"bytes"
	"cmp"
	"context"

	"weir/internal/badinput"
	"weir/internal/connector/csv"
	"weir/stream"
)

// How the reader of a stream sets a bad line, row or file aside. Each becomes a gap, which has a number and a position as a record does.

// UnboundedSource may be implemented by a Source. If it reports true, bad lines and rows are set aside.
type UnboundedSource interface{ Endless() bool }

// FileSkipper may be implemented by an Endless source, whose bad files are then set aside too.
type FileSkipper interface {
	// SkipFile gives up the rest of the file that At names, and returns the position after it. The next Read begins the next file.
	SkipFile() stream.Position
}

// lineEndMax is the most bytes of a line end that may be pending before it is recognised: CR CR LF in UTF-16.
const lineEndMax = 6

// skipBytesMax is how much of a line is dropped before a source without files counts as having no lines, as /dev/zero has none. It is
// four times the largest record-max.
const skipBytesMax = 256 << 20

// setAside accounts for a bad item. A source without files may end after all, as a program does. Then it ends with the first such error.
func (r *Reader) setAside(ctx context.Context, why error) {
	badinput.Report(ctx, why)
	if _, files := r.src.(NumberedSource); !files {
		r.incomplete = cmp.Or(r.incomplete, why)
	}
}

// drop takes n pending bytes that make no record.
func (r *Reader) drop(n int) stream.Position {
	raw := r.decoder.source(r.buf[r.head:][:n])
	if r.number != nil {
		r.number.offset += int64(len(raw))
	}
	return r.advance(n, raw)
}

// skipLine drops the rest of a line of any length, in bounded memory. lineBytes returns the size of the first line of a text, or 0.
func (r *Reader) skipLine(ctx context.Context, lineBytes func([]byte) int) (stream.Out, stream.Position, error) {
	_, files := r.src.(NumberedSource)
	for start := r.before; files || r.before-start < skipBytesMax; {
		pending := r.buf[r.head:]
		if n := lineBytes(pending); n > 0 || r.ended || r.turn {
			r.skipping = false
			return stream.Out{}, r.drop(cmp.Or(n, len(pending))), stream.ErrGap
		}
		if n := (len(pending) - lineEndMax) &^ 1; n > 0 { // An even number keeps UTF-16 aligned.
			r.drop(n)
		}
		if err := r.fill(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
	return stream.Out{}, nil, r.incomplete
}

func plainLineBytes(text []byte) int { return bytes.IndexByte(text, '\n') + 1 }

// longLine handles a line above record-max, with which the pending bytes begin.
func (r *Reader) longLine(ctx context.Context) (stream.Out, stream.Position, error) {
	name, offset := r.src.Location()
	return r.badLine(ctx, &DataError{File: name, Offset: offset, RecordMax: r.rule.RecordMax})
}

// badLine sets the next line of an endless source aside. For any other it returns the error.
func (r *Reader) badLine(ctx context.Context, why error) (stream.Out, stream.Position, error) {
	if !r.endless {
		return stream.Out{}, nil, why
	}
	if r.number != nil { // The line counts, so that later ones have their numbers.
		if err := r.number.stamp(ctx, r.src, new(stream.Out), 0); err != nil {
			return stream.Out{}, nil, err
		}
	}
	r.setAside(ctx, why)
	r.skipping = true
	return r.skipLine(ctx, plainLineBytes)
}

// badFile sets the rest of the present file aside, if that is to blame for an error and the source can skip it. Else it returns the error.
func (r *Reader) badFile(ctx context.Context, why error) (stream.Out, stream.Position, error) {
	files, skips := r.src.(FileSkipper)
	if !skips || !r.endless || stream.ExitCode(why) != 65 {
		return stream.Out{}, nil, why
	}
	r.setAside(ctx, why)
	r.buf = r.buf[:r.head]
	r.ended = false
	r.turn = false
	r.damage = nil
	r.decoder.forget()
	return stream.Out{}, files.SkipFile(), stream.ErrGap
}

// badFile also forgets the form of a file that is set aside.
func (r *CSVReader) badFile(ctx context.Context, why error) (stream.Out, stream.Position, error) {
	out, position, err := r.Reader.badFile(ctx, why)
	if err == stream.ErrGap {
		r.csvFile = csvFile{}
		r.size = 0
	}
	return out, position, err
}

// badRow sets the next row aside. If its quotes are wrong or it is too long, nobody knows its end, so only its first line goes.
func (r *CSVReader) badRow(ctx context.Context, why *csv.RowError) (stream.Out, stream.Position, error) {
	r.take() // the names and the empty rows before it
	pending := r.buf[r.head:]
	n := r.form.FirstRowLen(pending[:min(len(pending), r.rule.RecordMax+1)])
	if n == 0 && r.damage != nil {
		return r.badFile(ctx, r.damage)
	}
	r.setAside(ctx, r.named(why))
	r.some = true
	if n > 0 {
		r.line += r.form.CountLines(pending[:n])
		return stream.Out{}, r.drop(n), stream.ErrGap
	}
	r.line++
	r.skipping = true
	return r.skipLine(ctx, r.form.FirstLineLen)
}
