package links

import (
	"context"
	"sync"

	"weir/internal/base/wait"
)

// Barrier keeps the incoming links of a restarted role from overlapping with those from before the restart. Each
// start of the role on this node is called an incarnation here, and has its own inlet.
//
// A receiver must never read two streams of the same link concurrently. When a sender reopens a link, the inlet therefore
// closes the link's previous stream. It cannot close a stream that an earlier inlet is still reading, so a new inlet
// serves links only once the links of all earlier inlets have closed.
type Barrier struct {
	// allLinksClosed is closed when the links of this incarnation and of all earlier ones have closed. earlierLinksClosed is
	// the same channel of the previous incarnation, or nil if there is none.
	earlierLinksClosed, allLinksClosed chan struct{}

	mu        sync.Mutex
	stopped   bool // the role has stopped and admits no more links; protected by mu
	openLinks sync.WaitGroup
}

// NewBarrier returns the barrier of a role's new incarnation. previous is that of the incarnation before, or nil. The
// caller must call CloseWhenDone.
func NewBarrier(previous *Barrier) *Barrier {
	b := &Barrier{allLinksClosed: make(chan struct{})}
	if previous != nil {
		b.earlierLinksClosed = previous.allLinksClosed
	}
	return b
}

// CloseWhenDone waits for ctx, which is the lifetime of the incarnation and of its links. It then admits no more links, and
// returns when those of this incarnation and of all earlier ones have closed.
func (b *Barrier) CloseWhenDone(ctx context.Context) {
	defer close(b.allLinksClosed)
	<-ctx.Done()
	b.mu.Lock()
	b.stopped = true
	b.mu.Unlock()
	b.openLinks.Wait()
	if b.earlierLinksClosed != nil {
		<-b.earlierLinksClosed
	}
}

// Enter waits for the links of earlier incarnations to close, and reports whether a new link may be served. If so, the
// caller must call leave afterwards.
func (b *Barrier) Enter(ctx context.Context) bool {
	if b.earlierLinksClosed != nil && wait.For(ctx, b.earlierLinksClosed) != nil {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.stopped {
		b.openLinks.Add(1)
	}
	return !b.stopped
}

// Leave reports that a link which enter has admitted is closed.
func (b *Barrier) Leave() { b.openLinks.Done() }
