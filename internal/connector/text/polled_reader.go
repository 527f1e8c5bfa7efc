package text

import (
	"bytes"
	"context"
	"errors"
	"time"

	"weir/internal/record/linelimit"
	"weir/stream"
)

// ErrWouldBlock is returned by the source of a PolledReader when it has been read to its current end.
var ErrWouldBlock = errors.New("there is no more text now")

// A PolledReader splits the text of a non-blocking source into records. These consist of lines, CSV rows or events. An
// event is a multi-line entry of a log, such as a stack trace.
//
// A tap that follows a glob polls thousands of files from one goroutine, and cannot afford a read buffer for each. Its
// readers therefore take turns with one SharedBuffers: the caller brackets its calls to Next with AcquireBuffers and
// ReleaseBuffers. While a reader does not have the buffers, it retains only the text that is not yet part of a record.
type PolledReader struct {
	base      *Reader      // the line reader, or the Reader embedded in events or rows
	events    *EventReader // nil unless the Config has Events
	rows      *CSVReader   // nil unless the Config has CSV
	idleSince time.Time    // when the source first ran dry while the current event was incomplete
}

// SharedBuffers is the memory that PolledReaders use one at a time. The zero value is ready to use.
type SharedBuffers struct {
	text, body      []byte       // the input that has been read; the record under construction
	eventStartLines []int        // for each event in that record, the number of its first line
	joiner          *EventJoiner // decides which lines form an event; keeps no state between calls
}

// NewPolledReader returns a reader of lines, events or CSV rows, as c specifies. For CSV, src must implement FileSource.
// bytesBefore is the offset in the input at which src starts.
//
// If an earlier reader stopped at that offset, ahead is the result of its ConsumedAhead method. It tells which lines
// beyond the offset that reader has already emitted.
func NewPolledReader(c Config, src Source, bytesBefore int64, ahead ConsumedAhead, b *SharedBuffers) *PolledReader {
	// In all three cases, the rule FrameAvailableLines ends a record at the last newline that has arrived, instead of waiting
	// for a full block.
	if c.CSV {
		rows := NewCSVReader(c, src, NewFramingRule(c, FrameAvailableLines), bytesBefore, false) // false: not the legacy CSV parser
		rows.polled = true
		return &PolledReader{base: &rows.Reader, rows: rows}
	}
	if c.Events == nil {
		return &PolledReader{base: NewReader(c, src, NewFramingRule(c, FrameAvailableLines), bytesBefore)}
	}
	events := NewEventReader(c, src, NewFramingRule(c, FrameAvailableLines), bytesBefore, ahead)
	if b.joiner == nil {
		b.joiner = events.joiner
	}
	events.joiner = b.joiner
	return &PolledReader{base: &events.Reader, events: events}
}

// AcquireBuffers moves the reader's retained text into b, which the reader then uses until ReleaseBuffers.
func (p *PolledReader) AcquireBuffers(b *SharedBuffers) {
	p.base.buf = append(b.text[:0], p.base.buf...)
	if e := p.events; e != nil {
		e.body = append(b.body[:0], e.body...)
		e.eventStartLines = append(b.eventStartLines[:0], e.eventStartLines...)
	}
}

// ReleaseBuffers copies the unconsumed text out of b, and frees b for the next reader.
func (p *PolledReader) ReleaseBuffers(b *SharedBuffers) {
	r := p.base
	b.text, r.buf = r.buf, bytes.Clone(r.buf[r.head:])
	r.head = 0
	if e := p.events; e != nil {
		b.body, e.body = e.body, bytes.Clone(e.body)
		b.eventStartLines, e.eventStartLines = e.eventStartLines, append([]int(nil), e.eventStartLines...)
	}
}

// Next returns the next record, or the error of the source, after which it may be called again.
//
// The last event in a log is incomplete as long as more lines might belong to it, and is emitted after a timeout. That
// timeout can expire only while the source returns ErrWouldBlock.
func (p *PolledReader) Next(ctx context.Context) (stream.Out, error) {
	// The tap reads many records in advance, before it emits any. In a run with --limit, this context caps each of them at
	// one line.
	ctx = linelimit.ReadAheadContext(ctx)
	if p.rows != nil {
		out, _, err := p.rows.Next(ctx)
		return out, err
	}
	if p.events == nil {
		out, _, err := p.base.Next(ctx)
		return out, err
	}
	// pending tracks how long the incomplete event has waited. Once that reaches its timeout, the loop calls the event reader
	// again, which then emits the event without waiting for more lines.
	for pending := &p.events.pending; ; {
		out, _, err := p.events.Next(ctx)
		if err != ErrWouldBlock || pending.timeout == 0 || pending.timedOut {
			return out, err
		}
		// The first ErrWouldBlock only starts the timer. A tap with "until: end" stops there, and thus leaves the
		// incomplete event to the next run.
		if pending.waited == 0 {
			p.idleSince = time.Now()
			pending.waited = time.Nanosecond // non-zero, to mark the timer as started
			return out, err
		}
		pending.waited = max(time.Since(p.idleSince), time.Nanosecond)
		if pending.waited < pending.timeout {
			return out, err
		}
	}
}

// ConsumedAhead returns which lines beyond the current offset were already emitted as part of earlier events. That
// happens in a container's log, where the lines of stdout and stderr are interleaved and each of the two forms its own
// events. A new reader that starts at this offset must skip those lines.
func (p *PolledReader) ConsumedAhead() ConsumedAhead {
	if p.events == nil {
		return ConsumedAhead{}
	}
	return p.events.consumedAhead
}
