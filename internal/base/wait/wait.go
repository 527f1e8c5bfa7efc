// Package wait has the ways in which goroutines wait for each other, and between the tries of an operation.
package wait

import (
	"context"
	"time"
)

// Raise sets a flag, which is a channel of length 1, for a goroutine that waits for it now or later.
func Raise(flag chan<- struct{}) {
	select {
	case flag <- struct{}{}:
	default:
	}
}

// Sleep waits for d. If ctx ends first, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return context.Cause(ctx)
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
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
