// Package wait has the ways in which goroutines wait for each other, and between the tries of an operation.
package wait

import (
	"context"
	"time"
)

// Notify sets a flag, which is a channel of length 1, for a goroutine that waits for it now or later.
func Notify(flag chan<- struct{}) {
	select {
	case flag <- struct{}{}:
	default:
	}
}

// Poll reports whether c is closed, or is a flag that was set. It clears such a flag, and never blocks.
func Poll(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// For waits until it receives from c, or c is closed. If ctx ends first, it returns the cause.
func For[T any](ctx context.Context, c <-chan T) error {
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Acquire takes a place in a semaphore, which the caller frees by receiving from it. If ctx ends first, it returns the cause.
func Acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Sleep waits for d. If ctx ends first, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return context.Cause(ctx)
	}
	return For(ctx, time.After(d))
}

// Until calls done at once, and again after each change, until it reports true. If ctx ends first, Until returns the cause. changed
// returns a channel that the next change closes; Until calls it before done, so it misses no change.
func Until(ctx context.Context, changed func() <-chan struct{}, done func() bool) error {
	for next := changed(); !done(); next = changed() {
		if err := For(ctx, next); err != nil {
			return err
		}
	}
	return nil
}

// Backoff gives the pauses between tries: Min, and then twice the one before, up to Max. It has no jitter and reads no clock.
type Backoff struct {
	Min, Max time.Duration
	last     time.Duration
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	b.last = b.Peek()
	return b.last
}

// Peek returns what Next will.
func (b *Backoff) Peek() time.Duration { return min(max(2*b.last, b.Min), b.Max) }

// Reset begins with Min again.
func (b *Backoff) Reset() { b.last = 0 }
