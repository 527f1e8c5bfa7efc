package node

import (
	"sync"
	"time"
)

// restAfter is how long a node must hold no record before it rests.
const restAfter = 2 * time.Second

// rest knows whether a node rests. Such a node needs no heartbeats, since a peer's death would leave it nothing to redeliver. A record
// that it sends to a dead peer stays in its memory, and so ends the rest at the next look. Its methods may be called concurrently.
type rest struct {
	mu     sync.Mutex
	worked time.Time     // the last look that found records
	over   chan struct{} // closed when the rest ends; nil: the node does not rest
}

// look notes whether the node holds records now, and reports whether it rests.
func (r *rest) look(now time.Time, holds bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case holds || r.worked.IsZero():
		if r.over != nil {
			close(r.over)
		}
		r.worked, r.over = now, nil
	case r.over == nil && now.Sub(r.worked) >= restAfter:
		r.over = make(chan struct{})
	}
	return r.over != nil
}

// until returns a channel that is closed when the rest ends, or nil if the node does not rest.
func (r *rest) until() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.over
}
