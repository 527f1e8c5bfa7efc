// Package groupcommit lets concurrent callers share an operation that costs about as much for many items as for one (group commit).
package groupcommit

import (
	"context"
	"slices"
	"sync"

	"weir/internal/base/wait"
)

// Queue holds the items that wait for the next batch. It has no goroutine: one waiting caller at a time processes a batch for all.
type Queue[T comparable] struct {
	admit func() func(T) bool
	turn  chan struct{} // length 1: held by the caller that processes a batch

	mu      sync.Mutex
	waiting []T
}

// NewQueue makes a Queue. For each batch, admit returns a function that is asked about each waiting item, the oldest first, whether it
// joins the batch. That function must admit the first item.
func NewQueue[T comparable](admit func() func(T) bool) *Queue[T] {
	return &Queue[T]{admit: admit, turn: make(chan struct{}, 1)}
}

// Do adds an item, and processes batches whenever it has the turn, until done is closed or ctx ends. process must close the done of each
// item that it gets. Do reports false if ctx ended before any batch took the item.
func (q *Queue[T]) Do(ctx context.Context, item T, done <-chan struct{}, process func([]T)) (taken bool) {
	q.mu.Lock()
	q.waiting = append(q.waiting, item)
	q.mu.Unlock()
	for {
		select {
		case <-done:
			return true
		case q.turn <- struct{}{}:
			if !wait.Poll(done) { // this caller must not wait for the items of others
				process(q.take(q.admit()))
			}
			<-q.turn
		case <-ctx.Done():
			return len(q.take(func(other T) bool { return other == item })) == 0
		}
	}
}

// take removes the items that pick chooses from the queue, and returns them.
func (q *Queue[T]) take(pick func(T) bool) (picked []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = slices.DeleteFunc(q.waiting, func(item T) bool {
		chosen := pick(item)
		if chosen {
			picked = append(picked, item)
		}
		return chosen
	})
	return picked
}
