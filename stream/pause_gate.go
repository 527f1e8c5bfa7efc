package stream

import (
	"context"
	"sync"
	"sync/atomic"
)

// Pause stops or resumes reading. Records that have already been read are still delivered.
func (s *Source) Pause(on bool) { s.gate.setClosed(on) }

// pauseGate implements Source.Pause. The reading goroutine passes the gate with each record, and blocks there while the
// gate is closed. The zero value is an open gate.
type pauseGate struct {
	closed atomic.Bool // atomic, so that passing an open gate is cheap
	// passCount counts the records that have passed. It is incremented before closed is read, so the goroutine that
	// closes the gate sees every record that got through.
	passCount atomic.Int64

	mu     sync.Mutex
	opened chan struct{} // closed when the gate opens
}

func (g *pauseGate) setClosed(closed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch wasClosed := g.closed.Swap(closed); {
	case closed && !wasClosed:
		g.opened = make(chan struct{})
	case wasClosed && !closed:
		close(g.opened)
	}
}

// waitOpen blocks until the gate is open or readCtx, which ends when the source stops reading, is done. In both cases it
// returns nil, and the record that was just read may proceed. It returns an error if ctx is done.
func (g *pauseGate) waitOpen(ctx, readCtx context.Context) error {
	if g.passCount.Add(1); !g.closed.Load() {
		return nil
	}
	// Starved marks the source as waiting for input, so that its utilization counts the pause as idle time.
	defer Starved(readCtx)()
	for ; g.closed.Load() && readCtx.Err() == nil; g.passCount.Add(1) {
		g.passCount.Add(-1) // the record has not passed while it waits
		g.mu.Lock()
		opened := g.opened
		g.mu.Unlock()
		select {
		case <-opened:
		case <-readCtx.Done():
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}
