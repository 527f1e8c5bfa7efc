package batching

import (
	"context"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
)

// A link writes whatever is pending, so one busy link forms batches by itself. When the same records are spread over many
// nodes, each call ends alone, and its output, its credit and its ack would each cost a packet.
//
// A node that shares its role with others therefore delays its writes in both directions while it has many calls in
// progress, whose results are about to follow. The delay is a fraction of the time that a call takes anyway. It ends early
// if anything waits for the write: a blocked emitter, a sender without credit, a failed record, or stolen work.

const (
	// minCallsForWriteDelay is how many calls must be in progress. A lone record is never delayed.
	minCallsForWriteDelay = 8
	// writeDelayDivisor relates the delay to the duration of a call.
	writeDelayDivisor = 4
	// A delay below minWriteDelay is not worth its timer. maxWriteDelay is well below the times after which a quiet role counts
	// as halted, or a link as silent.
	minWriteDelay = 500 * time.Microsecond
	maxWriteDelay = 50 * time.Millisecond
	// maxDelayedCallTime is the duration of a call from which nothing is delayed. Such calls cause few packets, and work stealing
	// needs several prompt exchanges to keep their nodes busy.
	maxDelayedCallTime = time.Second
)

// WriteDelay is how long the links of a role wait for more to write. It is safe for concurrent use.
type WriteDelay struct{ nanos atomic.Int64 }

// Update is called with Inlet.mu held whenever a call starts or ends.
func (d *WriteDelay) Update(p *HandlerPool, isAllowed bool) {
	callTime := min(p.ServiceTime, p.LastBatchTime)
	delay := min(callTime/writeDelayDivisor, maxWriteDelay)
	isWorthwhile := isAllowed && p.Loops-p.Idle >= minCallsForWriteDelay && delay >= minWriteDelay && callTime < maxDelayedCallTime
	if !isWorthwhile {
		delay = 0
	}
	if d.nanos.Load() != int64(delay) {
		d.nanos.Store(int64(delay))
	}
}

func (d *WriteDelay) IsActive() bool { return d.nanos.Load() > 0 }

// Wait blocks a link's writer for the delay, or until urgent is signaled. It then clears wake, because the next write covers
// all that has signaled it.
func (d *WriteDelay) Wait(ctx context.Context, urgent, wake chan struct{}) {
	delay := time.Duration(d.nanos.Load())
	if delay == 0 {
		return
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-urgent:
	case <-ctx.Done():
	}
	wait.Poll(wake)
}
