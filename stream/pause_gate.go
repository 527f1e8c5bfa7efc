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
	// passCount counts the records that have passed, so that Source.InFlight can tell when a paused source has finished all
	// of them. It is incremented before closed is read. Once the gate is closed, the count therefore includes every record
	// that got through.
	passCount atomic.Int64

	mu         sync.Mutex
	openSignal chan struct{} // receiving from this channel blocks until the gate opens
}

func (g *pauseGate) setClosed(closed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch wasClosed := g.closed.Swap(closed); {
	case closed && !wasClosed:
		g.openSignal = make(chan struct{})
	case wasClosed && !closed:
		close(g.openSignal)
	}
}

// waitOpen holds back the record that was just read until the gate is open. It also lets the record pass once readCtx is
// done, which means that the source stops reading and only finishes the records that it has. It returns an error only if
// ctx is done.
func (g *pauseGate) waitOpen(ctx, readCtx context.Context) error {
	if g.passCount.Add(1); !g.closed.Load() {
		return nil
	}
	// Count the pause as idle time in the source's utilization. Starved starts an idle period, and returns the function
	// that ends it.
	defer Starved(readCtx)()
	for ; g.closed.Load() && readCtx.Err() == nil; g.passCount.Add(1) {
		g.passCount.Add(-1) // the record has not passed while it waits
		g.mu.Lock()
		openSignal := g.openSignal
		g.mu.Unlock()
		select {
		case <-openSignal:
		case <-readCtx.Done():
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}
