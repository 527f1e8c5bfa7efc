package stream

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
	// largeBatchBytes is the size from which a batch ends the receiver's delay, since its sender may soon need a WINDOW frame.
	largeBatchBytes = minReceiveWindow / 2
)

// writeDelay is how long the links of a role wait for more to write. It is safe for concurrent use.
type writeDelay struct{ nanos atomic.Int64 }

// update is called with Inlet.mu held whenever a call starts or ends.
func (d *writeDelay) update(p *handlerPool, hasPeers bool) {
	callTime := min(p.serviceTime, p.lastBatchTime)
	delay := min(callTime/writeDelayDivisor, maxWriteDelay)
	servesJobs := p.cfg.Outlet != nil && p.cfg.Outlet.cfg.Stamp != nil // A client waits for each job.
	isWorthwhile := hasPeers && p.loops-p.idle >= minCallsForWriteDelay && delay >= minWriteDelay && callTime < maxDelayedCallTime
	if servesJobs || !isWorthwhile {
		delay = 0
	}
	if d.nanos.Load() != int64(delay) {
		d.nanos.Store(int64(delay))
	}
}

func (d *writeDelay) isActive() bool { return d.nanos.Load() > 0 }

// wait blocks a link's writer for the delay, or until urgent is signaled. It then clears wake, because the next write covers
// all that has signaled it.
func (d *writeDelay) wait(ctx context.Context, urgent, wake chan struct{}) {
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

// endWriteDelays makes all links write their pending batches. The caller must hold o.mu.
func (o *Outlet) endWriteDelays() {
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.pending != nil {
				wait.Notify(s.urgentWrite)
			}
		}
	}
}
