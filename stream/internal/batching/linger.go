package batching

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
}

// OnWrite is called with the number of records that are about to go to the sink's Write, and the size of the remaining
// queue. If the flow is fast, it starts the delay for the next Write. There is no delay if keyed records, which wait
// outside of the queue, are ready for the sink.
func (l *Linger) OnWrite(records, queuedRecords, queuedBytes int, hasKeyedReady bool, now time.Time) {
	isFast := records >= minLingerRecords && now.Sub(l.lastWriteAt) <= time.Duration(records)*maxLingerRecordGap
	l.Active, l.lastWriteAt = isFast && !hasKeyedReady, now
	l.records, l.bytes = 0, 0
	l.AddQueued(queuedRecords, queuedBytes)
	switch {
	case !l.Active:
	case l.timer != nil:
		l.timer.Reset(l.Delay)
	default:
		l.timer = l.AfterFunc(l.Delay, func() {
			l.Active = false
			l.OnEnd()
		})
	}
}

// AddQueued counts a batch that has arrived on a link and was queued. It ends the delay if enough has accumulated.
func (l *Linger) AddQueued(records, bytes int) {
	l.records += records
	l.bytes += bytes
	l.Active = l.Active && l.records < maxLingerRecords && l.bytes < maxLingerBytes
}
