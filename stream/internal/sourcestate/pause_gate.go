package sourcestate

import (
	"context"
	"sync"
	"sync/atomic"

	"weir/stream"
)

// PauseGate implements Source.Pause. The reading goroutine passes the gate with each record, and blocks there while the
// gate is closed. The zero value is an open gate.
type PauseGate struct {
	Closed atomic.Bool // atomic, so that passing an open gate is cheap
	// PassCount counts the records that have passed, so that Source.InFlight can tell when a paused source has finished all
	// of them. It is incremented before Closed is read. Once the gate is closed, the count therefore includes every record
	// that got through.
	PassCount atomic.Int64

	mu         sync.Mutex
	openSignal chan struct{} // receiving from this channel blocks until the gate opens
}

func (g *PauseGate) SetClosed(closed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch wasClosed := g.Closed.Swap(closed); {
	case closed && !wasClosed:
		g.openSignal = make(chan struct{})
	case wasClosed && !closed:
		close(g.openSignal)
	}
}

// WaitOpen holds back the record that was just read until the gate is open. It also lets the record pass once readCtx is
// done, which means that the source stops reading and only finishes the records that it has. It returns an error only if
// ctx is done.
func (g *PauseGate) WaitOpen(ctx, readCtx context.Context) error {
	if g.PassCount.Add(1); !g.Closed.Load() {
		return nil
	}
	// Count the pause as idle time in the source's utilization.
	defer stream.Starved(readCtx)()
	for ; g.Closed.Load() && readCtx.Err() == nil; g.PassCount.Add(1) {
		g.PassCount.Add(-1) // the record has not passed while it waits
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
