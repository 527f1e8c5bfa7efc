package text

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"time"

	"weir/stream"
)

// lookMin is the least time that a read of a pipe gets, so that it can take what is there.
const lookMin = 20 * time.Millisecond

// EventReader is the stream.Reader of a tap with Events. No event spans an ErrNextFile of its source.
type EventReader struct {
	Reader
	joiner *EventJoiner
	cfg    Config
	live   bool                   // A read of the source may wait.
	warned map[EventDefect]string // the file of the last warning
	watch  eventWatch

	// These describe the record that is being made.
	body   []byte
	size   int           // bytes of its text
	lines  int           // of that text
	attrs  int           // bytes of body that are attrs of Docker
	starts []int         // the first line of each event, from 0
	ahead  ConsumedAhead // after that text

	open openEvent
}

// openEvent is what a reader knows of the event that waits for its next line.
type openEvent struct {
	reach  int
	wait   time.Duration
	waited time.Duration // for the source since its last line. Time under backpressure says nothing about the source.
	quiet  bool          // It waits no longer.
}

// ConsumedAheadStore may be implemented by a Source that keeps the Ahead beside each offset.
type ConsumedAheadStore interface {
	// StoreConsumedAhead is called before each Take, with the Ahead after its bytes.
	StoreConsumedAhead(ConsumedAhead)
	// LoadConsumedAhead returns that of the byte that At names. An earlier run may have stopped within its file.
	LoadConsumedAhead() ConsumedAhead
}

// NewEventReader is NewReader for a Config with Events. ahead is that of the place where src begins.
func NewEventReader(c Config, src Source, r FramingRule, before int64, ahead ConsumedAhead) *EventReader {
	return &EventReader{Reader: *NewReader(c, src, r, before), joiner: NewEventJoiner(c), cfg: WithSharedWarnings(c), warned: make(map[EventDefect]string), ahead: ahead}
}

// Next returns the next event, or a block of them. Body and position are the caller's until the next call.
func (r *EventReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.skipping {
		return r.skipLine(ctx, plainLineBytes)
	}
	for {
		if r.before == 0 {
			if err := r.checkText(r.buf[r.head:]); err != nil {
				return r.badFile(ctx, err)
			}
		}
		var err error
		switch whole, bad := r.gather(r.mostLines(ctx)); {
		case whole:
			if out, position, err := r.take(ctx); err != nil || len(out.Body) > 0 {
				return out, position, err
			}
		case bad.Flaw != 0:
			return r.refuse(ctx, bad)
		case r.ended:
			r.inspectEnd()
			return r.badFile(ctx, cmp.Or(r.damage, r.incomplete, io.EOF))
		case r.turn:
			r.turn = false
			r.ahead = ConsumedAhead{}
			r.watch.started = false
			r.watch.startless = 0
		default:
			err = r.await(ctx)
		}
		if err != nil {
			return stream.Out{}, nil, err
		}
	}
}

// gather adds events to the record, and reports whether that is whole. Otherwise it needs more text, or the next event is bad.
// Unless most is 0, the record has at most so many events.
func (r *EventReader) gather(most int) (whole bool, bad JoinResult) {
	if src, ok := r.src.(ConsumedAheadStore); ok && r.size == 0 && r.head < len(r.buf) {
		r.ahead = src.LoadConsumedAhead()
	}
	enough := r.rule.target(r.before)
	if r.spread != nil {
		enough = min(enough, r.spread.target(r.before, 0))
	}
	// Attrs do not count, so that a run which 0.4.0 has begun without them keeps its blocks.
	for max(len(r.body)-r.attrs, r.size) < enough && r.lines+len(r.starts) < gapBitsMax && (most == 0 || len(r.starts) < most) {
		text := r.buf[r.head+r.size:]
		start := r.body
		if len(start) > 0 {
			start = append(start, '\n')
		}
		body, e := r.joiner.Next(start, text, r.ahead, r.end())
		switch {
		case r.size > 0 && (e.Flaw != 0 || e.Size > 0 && len(body) > r.rule.RecordMax):
			return true, JoinResult{} // The next record begins with it.
		case e.Flaw != 0 && !r.tolerates(e.Flaw):
			return false, e
		case e.Size == 0:
			if e.Reach != r.open.reach {
				r.open = openEvent{reach: e.Reach, wait: e.Wait}
			}
			if r.open.wait > 0 && r.open.waited >= r.open.wait {
				r.open.quiet = true
				continue
			}
			return r.size > 0 && (r.end() == InputEnded || r.rule.Cut == FrameAvailableLines), JoinResult{}
		case len(body) > len(start):
			r.inspect(text, body[len(start):], e)
			r.body = body
			r.attrs += e.attrs
			r.starts = append(r.starts, r.lines)
		}
		r.size += e.Size
		r.lines += bytes.Count(text[:e.Size], newline)
		r.ahead = e.Ahead
		r.open = openEvent{}
	}
	return true, JoinResult{}
}

func (r *EventReader) end() InputState {
	switch {
	case r.ended, r.turn:
		return InputEnded
	case r.open.quiet:
		return InputIdle
	}
	return InputGrowing
}

// tolerates reports whether the next event is passed on in spite of a flaw, and then warns once for each file. An input that ends can
// be read again with better settings. But no setting helps against a line in the middle of a log that a crash has torn.
func (r *EventReader) tolerates(f EventDefect) bool {
	name, offset := r.src.Location()
	if f == DefectLineTooLong || !r.endless && (f == DefectSplit || offset == 0) {
		return false
	}
	if r.warned[f] != name {
		r.warned[f] = name
		if why := r.joiner.DefectError(f, name, offset); f == DefectSplit {
			Logger(r.cfg).Warn("an event is passed on in pieces", "err", why)
		} else {
			Logger(r.cfg).Warn("a line is passed on as the message of an event", "err", why)
		}
	}
	return true
}

// refuse fails at a bad event, or sets its line aside.
func (r *EventReader) refuse(ctx context.Context, bad JoinResult) (stream.Out, stream.Position, error) {
	name, offset := r.src.Location()
	r.open = openEvent{}
	r.ahead = bad.Ahead
	r.keepAhead()
	return r.badLine(ctx, r.joiner.DefectError(bad.Flaw, name, offset))
}

func (r *EventReader) keepAhead() {
	if src, ok := r.src.(ConsumedAheadStore); ok {
		src.StoreConsumedAhead(r.ahead)
	}
}

// await reads more, but no longer than the open event waits.
func (r *EventReader) await(ctx context.Context) error {
	files, ok := r.src.(FileSource)
	if live := r.live || ok && files.MayBlock(); !live || r.open.wait == 0 {
		return r.fill(ctx)
	}
	began := time.Now()
	brief, cancel := context.WithTimeout(ctx, max(r.open.wait-r.open.waited, lookMin))
	defer cancel()
	err := r.fill(brief)
	r.open.waited += time.Since(began)
	if ctx.Err() == nil && interrupted(brief, err) {
		return nil
	}
	return err
}

// take takes the record that is made. Its body is empty if its lines were blank, or in earlier events.
func (r *EventReader) take(ctx context.Context) (stream.Out, stream.Position, error) {
	text := r.buf[r.head:][:r.size]
	out := stream.Out{Body: bytes.TrimSuffix(text, newline)}
	if r.origin != nil {
		out.Header = r.origin.header(r.src.Location())
	}
	raw := r.decoder.source(text)
	if r.number != nil {
		if err := r.number.stamp(ctx, r.src, &out, len(raw)); err != nil {
			return stream.Out{}, nil, err
		}
		r.renumber(&out)
	}
	out.Body = r.body
	r.body = r.body[:0]
	r.starts = r.starts[:0]
	r.size = 0
	r.lines = 0
	r.attrs = 0
	r.keepAhead()
	return out, r.advance(len(text), raw), nil
}

// renumber replaces the number of a text by those of the lines with which its events begin.
func (r *EventReader) renumber(out *stream.Out) {
	if len(r.starts) == 0 || r.number.line == 0 || out.Header[stream.HeaderAt] == "" {
		return
	}
	first := int(r.number.line) - int(stream.Lines(out.Body))
	for i := range r.starts {
		r.starts[i] += first
	}
	delete(out.Header, stream.HeaderAt)
	r.stampLines(out, r.starts)
}
