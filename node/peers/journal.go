package peers

import "sync"

// Journal is a bounded in-memory buffer of the most recent values of a feed, such as log lines. Unlike weir's
// crash-recovery journals, it is never written to disk. Values have sequence numbers, so each reader can keep its own
// cursor, find out how many values it has missed, and wait for more. A Journal is safe for concurrent use.
type Journal[T any] struct {
	capacity int

	mu     sync.Mutex
	values []T
	next   uint64        // sequence number of the next value, starting at 0
	added  chan struct{} // closed and replaced by each Add
}

// NewJournal returns a Journal that retains at most size values.
func NewJournal[T any](size int) *Journal[T] {
	return &Journal[T]{capacity: size, added: make(chan struct{})}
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

// After returns the retained values from sequence number n on. missed counts the values from n on that were already
// dropped. next is the n for the following call, and more is closed when another value is added.
func (j *Journal[T]) After(n uint64) (vs []T, missed, next uint64, more <-chan struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	first := j.next - uint64(len(j.values))
	if n < first {
		missed = first - n
		n = first
	}
	return append(vs, j.values[n-first:]...), missed, j.next, j.added
}
