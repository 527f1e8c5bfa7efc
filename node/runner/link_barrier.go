package runner

import (
	"context"
	"sync"
)

// linkBarrier keeps the incoming links of a restarted role from overlapping with those from before the restart. Each
// start of the role on this node is called an incarnation here, and has its own inlet.
//
// When a link is reopened, the inlet shuts out the link's previous stream. It can do that only for streams that it has
// seen itself. A new inlet therefore serves links only once the links of all earlier inlets have closed.
type linkBarrier struct {
	// previousDone is the done channel of the previous incarnation, or nil for the first. done is closed when the links
	// of this incarnation and of all earlier ones have closed.
	previousDone, done chan struct{}

	mu     sync.Mutex
	closed bool // the role has stopped and admits no more links; protected by mu
	links  sync.WaitGroup
}

// initLinkBarrier orders the role's links after those of its previous incarnation, which may be nil.
func (rr *roleRunner) initLinkBarrier(previous *roleRunner) {
	b := &rr.barrier
	b.done = make(chan struct{})
	if previous != nil {
		b.previousDone = previous.barrier.done
	}
	rr.group.Go(func() { // exits after rr.ctx is done, which also closes the links
		defer close(b.done)
		<-rr.ctx.Done()
		b.mu.Lock()
		b.closed = true
		b.mu.Unlock()
		b.links.Wait()
		if b.previousDone != nil {
			<-b.previousDone
		}
	})
}

// enter waits for the links of earlier incarnations to close, and reports whether a new link may be served. If so, the
// caller must call leave afterwards.
func (b *linkBarrier) enter(ctx context.Context) bool {
	if b.previousDone != nil {
		select {
		case <-b.previousDone:
		case <-ctx.Done():
			return false
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.links.Add(1)
	}
	return !b.closed
}

func (b *linkBarrier) leave() { b.links.Done() }
