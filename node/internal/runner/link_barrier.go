package runner

import (
	"context"
	"sync"

	"weir/internal/base/wait"
)

// linkBarrier keeps the incoming links of a restarted role from overlapping with those from before the restart. Each
// start of the role on this node is called an incarnation here, and has its own inlet.
//
// A receiver must never read two streams of the same link concurrently. When a sender reopens a link, the inlet therefore
// closes the link's previous stream. It cannot close a stream that an earlier inlet is still reading, so a new inlet
// serves links only once the links of all earlier inlets have closed.
type linkBarrier struct {
	// allLinksClosed is closed when the links of this incarnation and of all earlier ones have closed. earlierLinksClosed is
	// the same channel of the previous incarnation, or nil if there is none.
	earlierLinksClosed, allLinksClosed chan struct{}

	mu        sync.Mutex
	stopped   bool // the role has stopped and admits no more links; protected by mu
	openLinks sync.WaitGroup
}

// initLinkBarrier sets up the barrier of rr, which runs one incarnation of a role. previous ran the incarnation before it,
// and is nil for the first.
func (rr *roleRunner) initLinkBarrier(previous *roleRunner) {
	b := &rr.barrier
	b.allLinksClosed = make(chan struct{})
	if previous != nil {
		b.earlierLinksClosed = previous.barrier.allLinksClosed
	}
	rr.group.Go(func() { // exits after rr.ctx is done, which also closes the links
		defer close(b.allLinksClosed)
		<-rr.ctx.Done()
		b.mu.Lock()
		b.stopped = true
		b.mu.Unlock()
		b.openLinks.Wait()
		if b.earlierLinksClosed != nil {
			<-b.earlierLinksClosed
		}
	})
}

// enter waits for the links of earlier incarnations to close, and reports whether a new link may be served. If so, the
// caller must call leave afterwards.
func (b *linkBarrier) enter(ctx context.Context) bool {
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

// leave reports that a link which enter has admitted is closed.
func (b *linkBarrier) leave() { b.openLinks.Done() }
