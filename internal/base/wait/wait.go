// Package wait provides helpers for goroutines that wait for each other, and exponential backoff for retries.
package wait

import (
	"context"
	"time"
)

// Notify signals c, a channel with capacity 1, without blocking. The signal stays pending until a goroutine receives
// it, and further signals are coalesced with it.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Poll reports, without blocking, whether c is closed or has a pending signal. It consumes the signal.
func Poll(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// For blocks until it receives from c, or c is closed. If ctx is done first, it returns the context's cause.
func For[T any](ctx context.Context, c <-chan T) error {
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Acquire acquires a slot of a semaphore by sending to it. The caller releases the slot by receiving. If ctx is done
// first, Acquire returns the context's cause.
func Acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Sleep waits for d. If ctx is done first, it returns the context's cause.
func Sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return context.Cause(ctx)
	}
	return For(ctx, time.After(d))
}

// Until blocks until done returns true. It calls done immediately, and again after each change. If ctx is done first,
// Until returns the context's cause.
//
// changed must return a channel that is closed at the next change. Until calls changed before done, so it cannot miss
// a change.
func Until(ctx context.Context, changed func() <-chan struct{}, done func() bool) error {
	for nextChange := changed(); !done(); nextChange = changed() {
		if err := For(ctx, nextChange); err != nil {
			return err
		}
	}
	return nil
}

// Backoff computes the delays between retries. The first is Min, and each later one is twice the previous, up to Max.
// It adds no jitter and reads no clock.
type Backoff struct {
	Min, Max time.Duration
	last     time.Duration
}

// Next returns the next delay, and advances the backoff.
func (b *Backoff) Next() time.Duration {
	b.last = b.Peek()
	return b.last
}

// Peek returns the next delay without advancing the backoff.
func (b *Backoff) Peek() time.Duration { return min(max(2*b.last, b.Min), b.Max) }

// Reset makes the next delay Min again.
func (b *Backoff) Reset() { b.last = 0 }
