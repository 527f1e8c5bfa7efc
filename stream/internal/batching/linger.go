package batching

import (
	"time"

	"weir/stream/internal/link"
)

// Each Write of a sink ends in an fsync, which costs as much as a hundred records. The inlet therefore starts at most
// one Write in each InletConfig.Linger, unless a large batch is ready. A record that follows a pause is written
// immediately. This is like linger.ms in a Kafka producer.
//
// A delay only helps while more records are on their way. If the sender is waiting for acks instead, its records stop
// coming early in each delay. After a few such stalls, a flow is not delayed for a while, unless it is fast even so.

const (
	// maxLingerRecordGap is the mean time between records up to which a flow counts as fast.
	maxLingerRecordGap = 250 * time.Microsecond
	// minLingerRecords is the fewest records that a Write must have for the flow to count as fast.
	minLingerRecords = 4
	// The delay ends early once maxLingerRecords or maxLingerBytes are queued, because that is enough for an efficient
	// Write. Both leave the sender space in its window to continue during that Write.
	maxLingerRecords = link.MaxWindowRecords / 2
	maxLingerBytes   = link.MaxWindowBytes / 4
	// After maxStalls in a row, lingering is suspended for suspendedDelays times the delay. A sender that waits for each ack
	// thus loses 4 % of its time.
	maxStalls       = 4
	suspendedDelays = 100
)

// Linger tracks the delay before a sink's next Write. Protected by Inlet.mu.
type Linger struct {
	Delay     time.Duration                           // InletConfig.Linger
	AfterFunc func(time.Duration, func()) *time.Timer // like time.AfterFunc, but the callback holds Inlet.mu
	OnEnd     func()                                  // called when the delay has passed

	Active      bool      // the next Write is being delayed
	lastWriteAt time.Time // when the last Write started
	timer       *time.Timer
	records     int // records in the inlet's queue
	bytes       int // capacity of the buffers in the inlet's queue

	lastQueuedAt   time.Time // when the last record arrived
	stalls         int       // consecutive delays in which the flow has stalled
	suspendedUntil time.Time
}

// OnWrite is called with the number of records that are about to go to the sink's Write, and the size of the remaining
// queue. It normally starts the delay for the next Write. There is no delay if keyed records, which wait
// outside of the queue, are ready for the sink.
func (l *Linger) OnWrite(records, queuedRecords, queuedBytes int, hasKeyedReady bool, now time.Time) {
	isFast := records >= minLingerRecords && now.Sub(l.lastWriteAt) <= time.Duration(records)*maxLingerRecordGap
	l.Active, l.lastWriteAt = (isFast || now.After(l.suspendedUntil)) && !hasKeyedReady, now
	l.records, l.bytes = 0, 0
	l.AddQueued(queuedRecords, queuedBytes, now)
	switch {
	case !l.Active:
	case l.timer != nil:
		l.timer.Reset(l.Delay)
	default:
		l.timer = l.AfterFunc(l.Delay, func() {
			if l.Active {
				l.checkStall()
			}
			l.Active = false
			l.OnEnd()
		})
	}
}

// checkStall is called when a delay has run to its end. The flow has stalled if the delay has held back a single record,
// or has gained none in its second half.
func (l *Linger) checkStall() {
	if l.records == 0 || l.records > 1 && l.lastQueuedAt.Sub(l.lastWriteAt) > l.Delay/2 {
		l.stalls = 0
	} else if l.stalls++; l.stalls == maxStalls {
		l.stalls, l.suspendedUntil = 0, l.lastWriteAt.Add(suspendedDelays*l.Delay)
	}
}

// AddQueued counts a batch that has arrived on a link and was queued. It ends the delay if enough has accumulated.
func (l *Linger) AddQueued(records, bytes int, now time.Time) {
	l.lastQueuedAt = now
	l.records += records
	l.bytes += bytes
	l.Active = l.Active && l.records < maxLingerRecords && l.bytes < maxLingerBytes
}
