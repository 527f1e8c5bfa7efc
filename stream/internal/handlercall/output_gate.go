package handlercall

import (
	"context"
	"sync"

	"weir/internal/base/wait"
)

// outputGate bounds the memory of results with buffers, each of which may have 256 MiB.
//
// An emitter holds an input's last output until its handler returns, so a handler with one output for each input never blocks. A
// role that is faster than the next one would then hold a result for each record of its capacity. The gate makes an emitter wait
// while the results of finished calls exceed a limit. Those depend only on the outlet, so waiting for them cannot deadlock.
type outputGate struct {
	mu          sync.Mutex
	unsentBytes int64
	sent        chan struct{} // closed when unsentBytes next decreases; nil if nobody waits
}

// gateBudgetDivisor gives the part of the node's budget at which the gate closes.
const gateBudgetDivisor = 16

// add changes the size of the results that wait for the outlet.
func (g *outputGate) add(bytes int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.unsentBytes += bytes; bytes < 0 && g.sent != nil {
		close(g.sent)
		g.sent = nil
	}
}

// whenBelow returns nil if the unsent results are within limit, and otherwise a channel that is closed when they have decreased.
func (g *outputGate) whenBelow(limit int64) <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.unsentBytes <= limit {
		return nil
	}
	if g.sent == nil {
		g.sent = make(chan struct{})
	}
	return g.sent
}

// awaitGate blocks until the role may hold another result with buffers.
func (b *Batch) awaitGate(ctx context.Context) error {
	for {
		sent := b.role.gate.whenBelow(b.role.Budget.Max() / gateBudgetDivisor)
		if sent == nil {
			return nil
		}
		b.addActiveSends(1) // The wait does not count against the deadline.
		err := wait.For(ctx, sent)
		if b.addActiveSends(-1); err != nil {
			return err
		}
	}
}

func (b *Batch) addActiveSends(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.activeSends += n
}
