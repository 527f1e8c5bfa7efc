package meter

import (
	"sync/atomic"
	"time"

	"weir/internal/record/takeover"
	"weir/internal/responsecache"
)

// An inlet, the receiving side of a role, measures its handler's calls to distinguish slow roles, such as one that
// calls a remote model, from cheap ones. Only a slow role stores its outputs in the output journal, so that a
// redelivered record needs no second call. Its outputs are replayed from the journal instead. Likewise, only a slow
// role obeys Inlet.Halt, which stops new calls and finishes those in flight.

const (
	// A role is slow if its time per line reaches a threshold, normally responsecache.SlowLineThreshold. If a lookup in the
	// journal takes longer than that, as it may on a busy cluster, the threshold rises to match, because the journal must
	// not cost more than the calls that it saves. maxSlowThresholdFactor limits that rise, as a multiple of the normal value.
	maxSlowThresholdFactor = 10
	// maxMeasuredConcurrency is the maximum number of calls that are assumed to run concurrently. Any further calls are
	// assumed to spend their time in a queue.
	maxMeasuredConcurrency = 16
	// costWindowLines and costWindowTime limit how much history the measurement covers. They are large enough that a
	// scheduling pause on a busy machine cannot make a cheap role look slow.
	costWindowLines = 4096
	costWindowTime  = 4 * time.Second
)

// CallCost measures the time per line that a role's handler takes. Protected by Inlet.mu.
type CallCost struct {
	RateLimit *float64 // the role's current limit per second, or 0
	Meter     *Utilization

	Enabled     bool          // WatchCalls was called; constant once the inlet runs
	AlwaysSlow  bool          // treat the role as slow regardless of measurements
	totalTime   time.Duration // time that the handler took for the last totalLines lines
	totalLines  int
	LongestCall time.Duration // longest time for one batch
	lookupTime  time.Duration // smoothed journal lookup time per line; see maxSlowThresholdFactor

	// linesUntilCheap is how many lines must follow the last slow call before the average decides again. It may be read
	// without the lock.
	linesUntilCheap atomic.Int64

	lastBlockedTime time.Duration // the role's total time blocked on credit or memory, at the last check
	blockedAt       time.Time     // time of the last check that saw that total grow
}

// IsSlow reports whether the role counts as slow, which requires that WatchCalls was called. Such a role always counts
// as slow if it has a rate limit, has not been measured yet, or has just had a slow call.
func (c *CallCost) IsSlow() bool {
	isSlowOnAverage := c.totalTime >= time.Duration(c.totalLines)*c.SlowThreshold()
	return c.Enabled && (c.AlwaysSlow || *c.RateLimit > 0 || isSlowOnAverage || c.HadSlowCall())
}

// HadSlowCall reports whether a slow call has recently made a cheap role slow. It needs no lock.
func (c *CallCost) HadSlowCall() bool { return c.linesUntilCheap.Load() > 0 }

// RecordSlowCall records a single call, which may still be running. If that is slow, so is the role, for the next
// costWindowLines lines. The average alone would take seconds to follow.
func (c *CallCost) RecordSlowCall(lines int, took time.Duration) {
	isSlowCall := took >= max(takeover.SlowCall, time.Duration(lines)*c.SlowThreshold())
	if isSlowCall && (c.HadSlowCall() || !c.IsSlow()) {
		c.linesUntilCheap.Store(costWindowLines)
	}
}

// IsCheapCall reports whether a call with that many lines shows that the role was slow only for lack of a measurement.
func (c *CallCost) IsCheapCall(lines int, took time.Duration) bool {
	const minLines = 1000 // Fewer prove little, and cost little to journal.
	if lines < minLines {
		return false
	}
	isKnownSlow := c.AlwaysSlow || *c.RateLimit > 0 || c.totalLines > 0 && c.IsSlow()
	return !isKnownSlow && took/time.Duration(lines) < responsecache.SlowLineThreshold
}

// TimePerLine returns the measured time, or 0 if there is no measurement.
func (c *CallCost) TimePerLine() time.Duration {
	return c.totalTime / time.Duration(max(c.totalLines, 1))
}

// SlowThreshold returns the time per line at which a role becomes slow.
func (c *CallCost) SlowThreshold() time.Duration {
	return max(responsecache.SlowLineThreshold, c.lookupTime)
}

// AddSample adds the time for some lines to the measurement. It first halves the totals until they fit the window.
func (c *CallCost) AddSample(lines int, took time.Duration) {
	for c.totalLines > costWindowLines || c.totalTime > costWindowTime && c.totalLines > 1 {
		c.totalLines /= 2
		c.totalTime /= 2
	}
	c.totalLines += lines
	c.totalTime += took
	if c.HadSlowCall() {
		c.linesUntilCheap.Add(-int64(lines))
	}
}

// RecordLookup adds a journal lookup to a moving average. That adapts slowly, because a few lookups stall whenever a
// node dies.
func (c *CallCost) RecordLookup(lines int, took time.Duration) {
	c.lookupTime += (min(took/time.Duration(lines), maxSlowThresholdFactor*responsecache.SlowLineThreshold) - c.lookupTime) / 256
}

// RecordCall records a call with the given numbers of records and lines, while the handler had busyRecords in all.
func (c *CallCost) RecordCall(records, lines int, took time.Duration, busyRecords int) {
	c.LongestCall = max(c.LongestCall, took)
	// If more records are in the handler than can run concurrently, exclude the time that they spend queued. Each
	// concurrent call is assumed to have as many records as this one.
	if maxConcurrent := min(c.Meter.Handlers, maxMeasuredConcurrency) * records; busyRecords > maxConcurrent {
		took = took * time.Duration(maxConcurrent) / time.Duration(busyRecords)
	}
	c.AddSample(lines, took)
	c.RecordSlowCall(lines/records, took/time.Duration(records))
}

// MayHaveBlockedSince reports whether some emitter of the role may have waited for credit or memory after t.
func (c *CallCost) MayHaveBlockedSince(t time.Time) bool {
	if blocked := c.Meter.Snapshot().Blocked; blocked != c.lastBlockedTime {
		c.lastBlockedTime = blocked
		c.blockedAt = time.Now()
	}
	return c.blockedAt.After(t)
}
