package acktrack

import "sync"

// trackerCleanups holds the functions to call when trackers of a slab are finished.
type trackerCleanups struct {
	mu        sync.Mutex
	byTracker map[*Tracker][]func()
}

// AddCleanup registers f for RunCleanups. The caller must hold a reference to t.
func (t *Tracker) AddCleanup(f func()) {
	t.Slab.cleanups.CompareAndSwap(nil, &trackerCleanups{byTracker: make(map[*Tracker][]func())})
	c := t.Slab.cleanups.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byTracker[t] = append(c.byTracker[t], f)
}

// RunCleanups is called when t has lost its last reference, or when its outputs are cancelled.
func (t *Tracker) RunCleanups() {
	if c := t.Slab.cleanups.Load(); c != nil {
		c.run(t)
	}
}

func (c *trackerCleanups) run(t *Tracker) {
	c.mu.Lock()
	cleanups := c.byTracker[t]
	delete(c.byTracker, t)
	c.mu.Unlock()
	for _, f := range cleanups {
		f()
	}
}
