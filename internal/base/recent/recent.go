// Package recent is a bounded buffer in memory that several readers can follow, for log lines and events.
package recent

import "sync"

// Values holds the most recent values of a sequence. Each has a sequence number, so a reader can keep its own cursor, find
// out how many values it has missed, and wait for more. Values is safe for concurrent use.
type Values[T any] struct {
	capacity int

	mu     sync.Mutex
	values []T
	next   uint64        // sequence number of the next value, starting at 0
	added  chan struct{} // closed and replaced by each Add
}

// New returns a buffer that retains at most capacity values.
func New[T any](capacity int) *Values[T] {
	return &Values[T]{capacity: capacity, added: make(chan struct{})}
}

// Add appends values atomically, so that a reader sees them together. When the buffer is full, Add drops the oldest
// quarter.
func (r *Values[T]) Add(vs ...T) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, v := range vs {
		if len(r.values) == r.capacity {
			r.values = append(r.values[:0], r.values[r.capacity/4+1:]...) // drop many at a time, to amortize the copy
		}
		r.values = append(r.values, v)
		r.next++
	}
	close(r.added)
	r.added = make(chan struct{})
}

// After returns the retained values whose sequence numbers are at least from. missed is the number of such values that
// have already been dropped. To continue reading, the caller waits until added is closed, and then passes next to After.
func (r *Values[T]) After(from uint64) (values []T, missed, next uint64, added <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := r.next - uint64(len(r.values))
	if from < first {
		missed = first - from
		from = first
	}
	return append(values, r.values[from-first:]...), missed, r.next, r.added
}
