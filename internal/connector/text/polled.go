package text

import (
	"bytes"
	"context"
	"errors"
	"time"

	"weir/internal/base/quota"
	"weir/stream"
)

// ErrIdle is what the source of a Polled returns when it has been read to its present end.
var ErrIdle = errors.New("there is no more text now")

// Polled cuts the lines, events or rows of a source that never waits. Thousands of them take turns in one goroutine, and share Buffers.
// Between its turns, each holds only the text that is in no record yet.
type Polled struct {
	lines  *Reader
	events *EventReader // nil: the Config has no Events
	rows   *Rows        // nil: it has no CSV
	idle   time.Time    // when the open event first met ErrIdle
}

// Buffers is the memory of whichever Polled has its turn. The zero value is ready.
type Buffers struct {
	text, body []byte
	starts     []int
	joiner     *Joiner
}

// NewPolled is NewReader, NewEventReader or NewRows for such a source. One of CSV must implement Files.
func NewPolled(c Config, src Source, before int64, ahead Ahead, b *Buffers) *Polled {
	if c.CSV {
		rows := NewRows(c, src, NewRule(c, CutRead), before, false)
		rows.polled = true
		return &Polled{lines: &rows.Reader, rows: rows}
	}
	if c.Events == nil {
		return &Polled{lines: NewReader(c, src, NewRule(c, CutRead), before)}
	}
	events := NewEventReader(c, src, NewRule(c, CutRead), before, ahead)
	if b.joiner == nil {
		b.joiner = events.joiner
	}
	events.joiner = b.joiner
	return &Polled{lines: &events.Reader, events: events}
}

// Borrow begins a turn.
func (p *Polled) Borrow(b *Buffers) {
	p.lines.buf = append(b.text[:0], p.lines.buf...)
	if e := p.events; e != nil {
		e.body = append(b.body[:0], e.body...)
		e.starts = append(b.starts[:0], e.starts...)
	}
}

// Return ends a turn.
func (p *Polled) Return(b *Buffers) {
	r := p.lines
	b.text, r.buf = r.buf, bytes.Clone(r.buf[r.head:])
	r.head = 0
	if e := p.events; e != nil {
		b.body, e.body = e.body, bytes.Clone(e.body)
		b.starts, e.starts = e.starts, append([]int(nil), e.starts...)
	}
}

// Next returns the next record, or the error of the source. It may be called again after that. Only ErrIdle lets an open event end.
func (p *Polled) Next(ctx context.Context) (stream.Out, error) {
	ctx = quota.Ahead(ctx)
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
		if err != ErrIdle || open.wait == 0 || open.quiet {
			return out, err
		}
		if open.waited == 0 { // The first ErrIdle ends no event, so a tap with until leaves it to the next run.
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

// Ahead returns what a reader needs that begins after the bytes that the source has taken.
func (p *Polled) Ahead() Ahead {
	if p.events == nil {
		return Ahead{}
	}
	return p.events.ahead
}
