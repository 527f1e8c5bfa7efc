package text

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/fieldprune"
	"weir/internal/linelimit"
	"weir/stream"
)

var newline = []byte{'\n'}

// Source is a stream of bytes that a reader cuts.
type Source interface {
	// Read reads some bytes into p, at least one unless it returns an error; io.EOF ends it, ErrNextFile
	// only the file, ErrRewind only what is pending.
	Read(ctx context.Context, p []byte) (int, error)
	// Consume is told the bytes of the next record and returns the mark behind them, which is the
	// source's until the next call.
	Consume(p []byte) stream.Position
	// Location names the byte after the last record: its file, as a person calls it, and where in it.
	Location() (name string, offset int64)
	Close() error
}

// Reader is the stream.Reader of all taps of text. Its buffer holds what is read and not yet
// returned, and, until the next call, what was returned last.
type Reader struct {
	src     Source
	from    readFunc  // decodes src; nil: its bytes are the text
	packed  *inflater // nil: from has none
	decoder *decoder  // maps the text back to the bytes of src; nil: they are the same, or nobody resumes
	rule    FramingRule
	spread  *Spread // nil: only the rule says where a record ends
	origin  *Origin
	number  *numbering       // nil: records have no numbers
	marker  *marker          // nil: no block may be pruned
	narrow  *fieldprune.Gate // knows where rows of Parquet lack columns; nil: nowhere
	hive    *hiving

	json, raw, skipBlank bool // as in Config

	buf    []byte // [head:] is pending
	head   int
	before int64 // bytes of the partition before buf[head]
	ended  bool  // the source has no more bytes
	damage error // why it has ended early; nil: it has not
	turn   bool  // what is pending is the rest of a file, and another follows

	endless    bool  // bad items are set aside
	skipping   bool  // what is pending begins within a line that was set aside
	incomplete error // takes the place of io.EOF; see setAside
}

// NewReader makes the reader of a source that is no CSV.
func NewReader(c Config, src Source, r FramingRule, before int64) *Reader {
	made := &Reader{src: src, rule: r, spread: c.Spread, origin: c.Origin, before: before, json: c.JSON, raw: c.Raw, skipBlank: c.SkipBlank}
	made.marker = newMarker(c, r)
	made.narrow = c.columns.Gate
	made.hive = c.hive
	if DecodesLines(c) {
		made.decoder = &decoder{cfg: WithSharedWarnings(c), from: src.Read, src: src}
		made.from = made.decoder.read
	}
	if c.Numbered {
		made.number = newNumbering(made.decoder)
	}
	if s, ok := src.(UnboundedSource); ok {
		made.endless = s.Endless()
	}
	return made
}

// NewLiveReader returns the reader of a source that cannot be read again. It cuts lines, events or CSV, and no line waits for others.
func NewLiveReader(c Config, src Source) stream.Reader {
	rule := NewFramingRule(c, FrameAvailableLines)
	switch {
	case c.CSV:
		r := NewCSVReader(c, src, rule, 0, false)
		r.decode(c)
		return r
	case c.Events != nil:
		r := NewEventReader(c, src, rule, 0, ConsumedAhead{})
		r.live = true
		r.decode(c)
		return r
	}
	r := NewReader(c, src, rule, 0)
	r.decode(c)
	return r
}

// decode has r do for a stream what an Unpacker does for a file.
func (r *Reader) decode(c Config) {
	name, _ := r.src.Location()
	r.from = r.src.Read
	r.decoder = nil
	if !c.Raw {
		r.packed = &inflater{name: name, from: r.from}
		r.from = r.packed.read
	}
	r.from = decoding(c, name, r.from)
	if c.readsDocuments() {
		r.from = (&documents{cfg: c, name: name, from: r.from}).read
	}
}

// Source returns what r reads.
func (r *Reader) Source() Source { return r.src }

// Next returns the next record. Body and mark are the caller's until the next call.
func (r *Reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.skipping {
		return r.skipLine(ctx, plainLineBytes)
	}
	for {
		pending := r.buf[r.head:]
		if r.before == 0 {
			if err := r.checkText(pending); err != nil {
				return r.badFile(ctx, err)
			}
		}
		if err := r.checkJSON(pending); err != nil {
			return r.badFile(ctx, err)
		}
		n, ok := r.next(pending, r.ended || r.turn)
		switch {
		case !ok:
			return r.longLine(ctx)
		case n > 0:
			n = firstLines(pending[:n], r.mostLines(ctx))
			if r.hive != nil {
				r.noticeHive(pending[:n])
			}
			pruned := r.narrow != nil && r.narrow.Covers(r.src.Location())
			if pruned {
				n = numberable(pending[:n])
			}
			out := stream.Out{Body: bytes.TrimSuffix(pending[:n], newline)}
			if r.origin != nil {
				out.Header = r.origin.header(r.src.Location())
			}
			raw := r.decoder.source(pending[:n])
			if r.number != nil {
				if err := r.number.stamp(ctx, r.src, &out, len(raw)); err != nil {
					return stream.Out{}, nil, err
				}
			}
			at := r.advance(n, raw)
			if r.skipBlank && jsonl.IsBlank(out.Body) {
				return stream.Out{}, at, stream.ErrGone
			}
			if pruned {
				setMark(&out)
			} else if r.marker.enter(r.before - int64(len(raw))) {
				r.marker.mark(&out, at)
			}
			return out, at, nil
		case r.ended:
			return r.badFile(ctx, cmp.Or(r.damage, r.incomplete, io.EOF))
		}
		r.turn = false
		if err := r.fill(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
}

// advance takes n pending bytes, which are raw in the source, and returns the position after them.
func (r *Reader) advance(n int, raw []byte) stream.Position {
	r.head += n
	r.before += int64(len(raw))
	r.decoder.take(len(raw))
	return r.src.Consume(raw)
}

// mostLines is how many lines the next record may have in a run with a limit; 0: any number.
func (r *Reader) mostLines(ctx context.Context) int {
	if r.rule.Cut == FrameLines {
		return 0
	}
	return linelimit.LineCap(ctx)
}

// firstLines returns the bytes of the first lines of a text, or of all if it has no more or lines is 0.
func firstLines(text []byte, lines int) int {
	if lines == 0 {
		return len(text)
	}
	rest := text
	for ; lines > 0 && len(rest) > 0; lines-- {
		_, rest, _ = bytes.Cut(rest, newline)
	}
	return len(text) - len(rest)
}

// MinReadBytes is the least room that a read is offered, in bytes: what a pipe holds (pipe(7)).
const MinReadBytes = 64 << 10

// fill reads more.
func (r *Reader) fill(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if r.decoder.hasLeftover() {
		r.drop(0)
	}
	pending := r.buf[r.head:]
	if in, ok := r.src.(*stdin); ok && in.plan != nil {
		r.rule.Block = in.plan()
	}
	room := r.rule.room(len(pending), r.before)
	if cap(pending)-len(pending) < room {
		to := r.buf[:0]
		if cap(to) < len(pending)+room {
			to = make([]byte, 0, len(pending)+room)
		}
		r.buf, r.head = append(to, pending...), 0
	}
	switch err := r.read(ctx, len(r.buf)+room); {
	case errors.Is(err, io.EOF):
		r.ended = true
	case errors.Is(err, ErrNextFile):
		r.turn = true
	case errors.Is(err, ErrRewind):
		r.buf = r.buf[:r.head]
	case stream.ExitCode(err) == 65: // the whole lines before go out, though they fill no block
		r.buf = r.buf[:r.head+bytes.LastIndexByte(r.buf[r.head:], '\n')+1]
		r.ended, r.damage = true, err
	default:
		return err
	}
	return nil
}

// read appends to the buffer, up to a length. Within a long line it reads again at once, since searching and moving all of the line after
// each short read would take quadratic time.
func (r *Reader) read(ctx context.Context, limit int) error {
	from := r.from
	if from == nil {
		from = r.src.Read
	}
	for {
		end := len(r.buf)
		n, err := from(ctx, r.buf[end:limit])
		r.buf = r.buf[:end+n]
		long := end-r.head >= MinReadBytes && len(r.buf)-r.head <= r.rule.MaxBodyBytes()
		if err != nil || !long || len(r.buf) == limit || bytes.IndexByte(r.buf[end:], '\n') >= 0 || bytes.IndexByte(r.buf[end:], '\r') >= 0 {
			return err
		}
	}
}

// Done stores nothing: a position says all there is to know.
func (r *Reader) Done(at stream.Position, _ error) { r.marker.done(at) }

// Close ends the reading.
func (r *Reader) Close() error {
	r.marker.close()
	if r.packed != nil {
		r.packed.close()
	}
	return r.src.Close()
}

// A Source returns these errors to steer its Reader. They are no failures.
var (
	ErrNextFile = errors.New("a file has ended, and another begins")
	ErrRewind   = errors.New("what was read and not taken comes again")
)

// SleepIdle waits for a time in which the input has nothing.
func SleepIdle(ctx context.Context, d time.Duration) error {
	defer stream.Starved(ctx)()
	return wait.Sleep(ctx, d)
}
