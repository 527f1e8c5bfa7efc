package stream

import (
	"time"

	"weir/stream/internal/link"
)

// Each Write of a sink ends in an fsync, which costs as much as a hundred records. When records arrive in a fast,
// steady flow, the inlet therefore delays the next Write by up to InletConfig.Linger, so that it gets a larger batch.
// This is like linger.ms in a Kafka producer.

const (
	// maxLingerRecordGap is the mean time between records up to which a flow counts as fast. A slower flow is never
	// delayed.
	maxLingerRecordGap = 250 * time.Microsecond
	// minLingerRecords is the fewest records that a Write must have for the flow to count as fast.
	minLingerRecords = 4
	// The delay ends early once maxLingerRecords or maxLingerBytes are queued, because that is enough for an efficient
	// Write. Both are a small fraction of a sender's window.
	maxLingerRecords = link.MaxWindowRecords / 4
	maxLingerBytes   = link.MaxWindowBytes / 8
)

// lingerState tracks the delay before a sink's next Write. Protected by Inlet.mu.
type lingerState struct {
	delay time.Duration // InletConfig.Linger
	lock  *dispatchLock
	onEnd func() // called when the delay has passed

	active      bool      // the next Write is being delayed
	lastWriteAt time.Time // when the last Write started
	timer       *time.Timer
	records     int // records in the inlet's queue
	bytes       int // capacity of the buffers in the inlet's queue
}

// onWrite is called with the records b that are about to go to the sink's Write. If the flow is fast, it starts the delay
// for the next Write. There is no delay if keyed records, which wait outside of queue, are ready for the sink.
func (l *lingerState) onWrite(b *Batch, queue receivedQueue, hasKeyedReady bool, now time.Time) {
	if l.delay == 0 {
		return
	}
	isFast := b.Len() >= minLingerRecords && now.Sub(l.lastWriteAt) <= time.Duration(b.Len())*maxLingerRecordGap
	l.active, l.lastWriteAt = isFast && !hasKeyedReady, now
	l.records, l.bytes = 0, 0
	for _, rb := range queue {
		l.addQueued(rb)
	}
	switch {
	case !l.active:
	case l.timer != nil:
		l.timer.Reset(l.delay)
	default:
		l.timer = l.lock.afterFuncLocked(l.delay, func() {
			l.active = false
			l.onEnd()
		})
	}
}

// addQueued counts a batch that has arrived on a link and was queued. It ends the delay if enough has accumulated.
func (l *lingerState) addQueued(rb *receivedBatch) {
	l.records += rb.remaining // the records of the batch that the sink has not been given yet
	l.bytes += cap(rb.buffer.data)
	l.active = l.active && l.records < maxLingerRecords && l.bytes < maxLingerBytes
}
