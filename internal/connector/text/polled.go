package text

import (
	"bytes"
	"context"
	"errors"
	"time"

	"weir/internal/linelimit"
	"weir/stream"
)

// ErrWouldBlock is what the source of a Polled returns when it has been read to its present end.
var ErrWouldBlock = errors.New("there is no more text now")

// PolledReader cuts the lines, events or rows of a source that never waits. Thousands of them take turns in one goroutine, and share Buffers.
// Between its turns, each holds only the text that is in no record yet.
type PolledReader struct {
	lines  *Reader
	events *EventReader // nil: the Config has no Events
	rows   *CSVReader   // nil: it has no CSV
	idle   time.Time    // when the open event first met ErrWouldBlock
}

// SharedBuffers is the memory of whichever Polled has its turn. The zero value is ready.
type SharedBuffers struct {
	text, body []byte
	starts     []int
	joiner     *EventJoiner
}

// NewPolledReader is NewReader, NewEventReader or NewCSVReader for such a source. One of CSV must implement Files.
func NewPolledReader(c Config, src Source, before int64, ahead ConsumedAhead, b *SharedBuffers) *PolledReader {
	if c.CSV {
		rows := NewCSVReader(c, src, NewFramingRule(c, FrameAvailableLines), before, false)
		rows.polled = true
		return &PolledReader{lines: &rows.Reader, rows: rows}
	}
	if c.Events == nil {
		return &PolledReader{lines: NewReader(c, src, NewFramingRule(c, FrameAvailableLines), before)}
	}
	events := NewEventReader(c, src, NewFramingRule(c, FrameAvailableLines), before, ahead)
	if b.joiner == nil {
		b.joiner = events.joiner
	}
	events.joiner = b.joiner
	return &PolledReader{lines: &events.Reader, events: events}
}

// AcquireBuffers begins a turn.
func (p *PolledReader) AcquireBuffers(b *SharedBuffers) {
	p.lines.buf = append(b.text[:0], p.lines.buf...)
	if e := p.events; e != nil {
		e.body = append(b.body[:0], e.body...)
		e.starts = append(b.starts[:0], e.starts...)
	}
}

// ReleaseBuffers ends a turn.
func (p *PolledReader) ReleaseBuffers(b *SharedBuffers) {
	r := p.lines
	b.text, r.buf = r.buf, bytes.Clone(r.buf[r.head:])
	r.head = 0
	if e := p.events; e != nil {
		b.body, e.body = e.body, bytes.Clone(e.body)
		b.starts, e.starts = e.starts, append([]int(nil), e.starts...)
	}
}

// Next returns the next record, or the error of the source. It may be called again after that. Only ErrWouldBlock lets an open event end.
func (p *PolledReader) Next(ctx context.Context) (stream.Out, error) {
	ctx = linelimit.ReadAheadContext(ctx)
	if p.rows != nil {
		out, _, err := p.rows.Next(ctx)
		return out, err
	}
	if p.events == nil {
		out, _, err := p.lines.Next(ctx)
		return out, err
	}
	for open := &p.events.open; ; {
		out, _, err := p.events.Next(ctx)
		if err != ErrWouldBlock || open.wait == 0 || open.quiet {
			return out, err
		}
		if open.waited == 0 { // The first ErrWouldBlock ends no event, so a tap with until leaves it to the next run.
			p.idle = time.Now()
			open.waited = time.Nanosecond
			return out, err
		}
		open.waited = max(time.Since(p.idle), time.Nanosecond)
		if open.waited < open.wait {
			return out, err
		}
	}
}

// ConsumedAhead returns what a reader needs that begins after the bytes that the source has taken.
func (p *PolledReader) ConsumedAhead() ConsumedAhead {
	if p.events == nil {
		return ConsumedAhead{}
	}
	return p.events.ahead
}
