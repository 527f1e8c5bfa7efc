package quiesce

import (
	"maps"
	"sync"

	"weir/internal/roleconfig"
)

// Holds counts the holds on each role. A hold pauses the sources of a role on one node, for a full backup. The role
// "" stands for the replays of a pipeline's dead letters.
type Holds struct {
	mu      sync.Mutex // No other lock is acquired while it is held.
	counts  map[roleconfig.Key]int
	changed chan struct{} // closed when counts changes; nil while nobody waits for that
}

// Watch reports whether a role is held, and returns a channel that is closed when that may have changed.
func (h *Holds) Watch(key roleconfig.Key) (bool, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.changed == nil {
		h.changed = make(chan struct{})
	}
	return h.counts[key] > 0, h.changed
}

// Has reports whether a role is held.
func (h *Holds) Has(key roleconfig.Key) bool {
	held, _ := h.Watch(key)
	return held
}

// Add changes the number of holds on each of the roles by n.
func (h *Holds) Add(keys []roleconfig.Key, n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.counts == nil {
		h.counts = make(map[roleconfig.Key]int)
	}
	for _, key := range keys {
		h.counts[key] += n
	}
	maps.DeleteFunc(h.counts, func(_ roleconfig.Key, count int) bool { return count == 0 })
	if h.changed != nil {
		close(h.changed)
		h.changed = nil
	}
}
