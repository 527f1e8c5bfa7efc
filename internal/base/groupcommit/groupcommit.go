// Package groupcommit lets concurrent callers share an operation, such as an fsync, that costs about as much for many
// items as for one.
package groupcommit

import (
	"context"
	"slices"
	"sync"

	"weir/internal/base/wait"
)

// Queue collects the items for the next batch. It has no goroutine of its own. Instead, the waiting callers take turns:
// one of them at a time processes a batch on behalf of all, while new items accumulate for the next batch.
type Queue[T comparable] struct {
	newBatchFilter func() func(T) bool
	processing     chan struct{} // semaphore with one slot, held by the caller that is processing a batch

	mu      sync.Mutex
	pending []T // items that are not in a batch yet, oldest first; protected by mu
}

// NewQueue returns an empty Queue. newFilter lets the caller limit a batch, for example by its total size. For each
// batch, the Queue calls newFilter to get a new filter. It then passes the pending items to that filter, oldest first,
// and the items for which it returns true form the batch. A filter must accept the first item.
func NewQueue[T comparable](newFilter func() func(T) bool) *Queue[T] {
	return &Queue[T]{newBatchFilter: newFilter, processing: make(chan struct{}, 1)}
}

// Do queues an item, and blocks until done is closed or ctx is done. While it waits, it may process batches by calling
// process, which must close the done channel of every item that it is given.
//
// Do returns false if ctx was done before the item joined a batch. The item has then been removed from the queue.
func (q *Queue[T]) Do(ctx context.Context, item T, done <-chan struct{}, process func([]T)) (batched bool) {
	q.mu.Lock()
	q.pending = append(q.pending, item)
	q.mu.Unlock()
	for {
		select {
		case <-done:
			return true
		case q.processing <- struct{}{}:
			// Poll reports whether done is closed, without blocking. If it is, this caller's item is finished, and the caller must
			// not be delayed by processing the items of others.
			if !wait.Poll(done) {
				process(q.removeMatching(q.newBatchFilter()))
			}
			<-q.processing
		case <-ctx.Done():
			return len(q.removeMatching(func(other T) bool { return other == item })) == 0
		}
	}
}

// removeMatching removes the pending items for which match returns true, and returns them.
func (q *Queue[T]) removeMatching(match func(T) bool) (removed []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending = slices.DeleteFunc(q.pending, func(item T) bool {
		matches := match(item)
		if matches {
			removed = append(removed, item)
		}
		return matches
	})
	return removed
}
