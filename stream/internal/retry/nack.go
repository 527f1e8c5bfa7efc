package retry

import (
	"time"

	"weir/internal/failure/exitcode"
	"weir/stream/internal/errclass"
	"weir/stream/wire"
)

// As the exit code of a nack with CodeRetry, ExitHeld and ExitHeldTried say that a breaker has chosen the delay. The shared
// backoff does not apply then: it would keep the records away long after the outage. ExitHeldTried adds that nothing of
// the record is left to try.
const (
	ExitHeld      = exitcode.Unreachable
	ExitHeldTried = ExitHeld + 1
	// ExitLoading marks a record that a handler has returned with takeover.ErrLoading.
	ExitLoading = ExitHeld + 2
)

const (
	// MinEdgeBackoff and MaxEdgeBackoff bound the backoff for records that a handler rejects with Retry. The backoff
	// doubles for as long as no record is handled successfully.
	MinEdgeBackoff = 100 * time.Millisecond
	MaxEdgeBackoff = 30 * time.Second
)

// NackDelay returns the delay that a nack requests before its record is retried.
func NackDelay(n wire.Nack) time.Duration {
	return time.Duration(min(n.After, uint64(errclass.MaxDelay/time.Millisecond))) * time.Millisecond // After is in milliseconds
}

// IsHeld reports whether a breaker has chosen the delay of a nack.
func IsHeld(n wire.Nack) bool {
	return n.Code == wire.CodeRetry && (n.Exit == ExitHeld || n.Exit == ExitHeldTried) && n.After > 0
}

// SharedBackoff is the exponential backoff that all records of an edge share after Retry errors. It doubles at most once
// per elapsed delay, and not once per record, because many simultaneous rejections usually have one cause. The caller
// provides the clock.
type SharedBackoff struct {
	delay          time.Duration // 0 if the last record was handled successfully
	nextDoublingAt time.Time     // Retry errors before this time do not double the delay
}

// NextDelay records a Retry error, and returns the delay for its record.
func (b *SharedBackoff) NextDelay(now time.Time) time.Duration {
	if b.delay == 0 {
		b.delay = MinEdgeBackoff
		b.nextDoublingAt = now.Add(b.delay)
	} else if !now.Before(b.nextDoublingAt) {
		b.delay = min(2*b.delay, MaxEdgeBackoff)
		b.nextDoublingAt = now.Add(b.delay)
	}
	return b.delay
}

// Reset ends the backoff after a record has been handled.
func (b *SharedBackoff) Reset() { b.delay = 0 }
