package peers

import "sync"

// Journal keeps the last values that were added, and wakes readers when there are more. Its methods may be called
// concurrently.
type Journal[T any] struct {
	size int

	mu   sync.Mutex
	kept []T
	next uint64        // the number of the next value; the first is 0
	more chan struct{} // closed and replaced by Add
}

// NewJournal makes a journal that keeps at most size values.
func NewJournal[T any](size int) *Journal[T] {
	return &Journal[T]{size: size, more: make(chan struct{})}
}

// Add adds values, which a reader gets together. It may drop the oldest quarter.
func (j *Journal[T]) Add(vs ...T) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, v := range vs {
		if len(j.kept) == j.size {
			j.kept = append(j.kept[:0], j.kept[j.size/4+1:]...) // many at once: each time all others are copied
		}
		j.kept = append(j.kept, v)
		j.next++
	}
	close(j.more)
	j.more = make(chan struct{})
}

// After returns the kept values from number n on, and how many before them were dropped. next is the n of the next call;
// more is closed when there is another value.
func (j *Journal[T]) After(n uint64) (vs []T, missed, next uint64, more <-chan struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	first := j.next - uint64(len(j.kept))
	if n < first {
		missed = first - n
		n = first
	}
	return append(vs, j.kept[n-first:]...), missed, j.next, j.more
}
