package peers

import "sync"

// Journal is a bounded in-memory buffer of a node's most recent log lines or events. Unlike weir's crash-recovery
// journals, it is never written to disk. Values have sequence numbers, so each reader can keep its own cursor, find out
// how many values it has missed, and wait for more. A Journal is safe for concurrent use.
type Journal[T any] struct {
	capacity int

	mu     sync.Mutex
	values []T
	next   uint64        // sequence number of the next value, starting at 0
	added  chan struct{} // closed and replaced by each Add
}

// NewJournal returns a Journal that retains at most capacity values.
func NewJournal[T any](capacity int) *Journal[T] {
	return &Journal[T]{capacity: capacity, added: make(chan struct{})}
}

// Add appends values atomically, so that a reader sees them together. When the journal is full, Add drops the oldest
// quarter.
func (j *Journal[T]) Add(vs ...T) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, v := range vs {
		if len(j.values) == j.capacity {
			j.values = append(j.values[:0], j.values[j.capacity/4+1:]...) // drop many at a time, to amortize the copy
		}
		j.values = append(j.values, v)
		j.next++
	}
	close(j.added)
	j.added = make(chan struct{})
}

// After returns the retained values whose sequence numbers are at least from. missed is the number of such values that
// have already been dropped. To continue reading, the caller waits until added is closed, and then passes next to After.
func (j *Journal[T]) After(from uint64) (values []T, missed, next uint64, added <-chan struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	first := j.next - uint64(len(j.values))
	if from < first {
		missed = first - from
		from = first
	}
	return append(values, j.values[from-first:]...), missed, j.next, j.added
}
