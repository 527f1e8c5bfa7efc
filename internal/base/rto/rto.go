// Package rto computes timeouts as TCP computes its retransmission timeout (RFC 6298): wait as long as the measured
// latencies need, and twice as long after each failure.
package rto

import (
	"context"
	"time"

	"weir/internal/base/wait"
)

const (
	// Max is the longest timeout.
	Max = 20 * time.Second
	// QuickRoundTrip and QuickWrite are the latencies that the base of every Operation already allows for.
	QuickRoundTrip = 100 * time.Millisecond
	QuickWrite     = 25 * time.Millisecond
	// margin is the factor by which a latency may exceed its last measurement.
	margin = 2
)

// Latency holds the measurements for the slowest of the machines that take part in an operation. Zero means unknown.
type Latency struct {
	RoundTrip time.Duration
	Write     time.Duration // of one durable write, with all its syncs
}

// Operation describes what a timeout waits for.
type Operation struct {
	Base       time.Duration // the timeout on quick machines
	RoundTrips int           // how many follow one another
	Writes     int           // likewise
}

// Timeout returns how long to wait for the operation after it has failed the given number of times in a row.
func (op Operation) Timeout(l Latency, failures int) time.Duration {
	excess := func(measured, quick time.Duration) time.Duration { return min(max(measured, quick), Max) - quick }
	network := time.Duration(op.RoundTrips) * excess(l.RoundTrip, QuickRoundTrip)
	disk := time.Duration(op.Writes) * excess(l.Write, QuickWrite)
	timeout := op.Base + margin*(network+disk)
	for ; failures > 0 && timeout < Max; failures-- {
		timeout *= 2
	}
	return min(timeout, Max)
}

// WithTimeout is like context.WithTimeout, but calls timeout again before it expires, because the first slow operation is
// often the one that yields the measurement.
func WithTimeout(parent context.Context, timeout func() time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	startedAt := time.Now()
	timer := time.AfterFunc(timeout(), func() { // returns when ctx is done
		defer cancel(context.DeadlineExceeded)
		for {
			if left := timeout() - time.Since(startedAt); left <= 0 || wait.Sleep(ctx, left) != nil {
				return
			}
		}
	})
	return expiringContext{ctx}, func() {
		timer.Stop()
		cancel(nil)
	}
}

// expiringContext reports its expiry as a context with a fixed deadline does.
type expiringContext struct{ context.Context }

func (c expiringContext) Err() error {
	err := c.Context.Err()
	if err != nil && context.Cause(c.Context) == context.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	return err
}
