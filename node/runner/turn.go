package runner

import (
	"context"
	"sync"
)

// linkTurn orders the starts of a role: a new inlet serves links only when those of all earlier ones have ended. An inlet fences only
// the generations of a link that it has seen itself.
type linkTurn struct {
	begun, over chan struct{}

	mu      sync.Mutex
	closing bool
	links   sync.WaitGroup
}

// takeTurn gives the role its turn after that of before, which may be nil.
func (rr *roleRun) takeTurn(before *roleRun) {
	t := &rr.turn
	t.over = make(chan struct{})
	if before != nil {
		t.begun = before.turn.over
	}
	rr.group.Go(func() { // ended by rr.ctx, as the links are
		defer close(t.over)
		<-rr.ctx.Done()
		t.mu.Lock()
		t.closing = true
		t.mu.Unlock()
		t.links.Wait()
		if t.begun != nil {
			<-t.begun
		}
	})
}

// enter waits for the turn, and reports whether a link may be served. If so, the caller must call leave.
func (t *linkTurn) enter(ctx context.Context) bool {
	if t.begun != nil {
		select {
		case <-t.begun:
		case <-ctx.Done():
			return false
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closing {
		t.links.Add(1)
	}
	return !t.closing
}

func (t *linkTurn) leave() { t.links.Done() }
