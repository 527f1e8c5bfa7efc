package stream

import (
	"slices"
	"time"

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

// callCost measures the time per line that a role's handler takes. Protected by Inlet.mu.
type callCost struct {
	rate  *Rate // the role's current limit
	meter *utilizationMeter

	enabled     bool          // WatchCalls was called; constant once the inlet runs
	alwaysSlow  bool          // treat the role as slow regardless of measurements
	totalTime   time.Duration // time that the handler took for the last totalLines lines
	totalLines  int
	longestCall time.Duration // longest time for one batch
	lookupTime  time.Duration // smoothed journal lookup time per line; see maxSlowThresholdFactor

	lastBlockedTime time.Duration // the role's total time blocked on credit or memory, at the last check
	blockedAt       time.Time     // time of the last check that saw that total grow
}

// WatchCalls declares that the handler's calls may be expensive, and makes the inlet measure them. While they are slow,
// the inlet obeys Halt, and stores their outputs in the output journal j, unless j is nil. If always is set, the calls
// count as slow regardless of their duration. Call WatchCalls before Run, and again whenever the handler is replaced.
func (in *Inlet) WatchCalls(j responsecache.Journal, always bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.callCost.enabled { // write it only once, because it is read without the lock
		in.callCost.enabled = true
	}
	in.journal.store = j
	in.callCost.alwaysSlow = always
}

// Recalled returns the number of journal hits, which are calls that the output journal has saved. It is unrelated to
// the recall of records in work stealing. It counts lines if the role's rate limit does, and records otherwise.
func (in *Inlet) Recalled() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.journal.savedCalls
}

// LongestCall returns the longest time that the handler has taken for a batch, and whether the role counts as slow.
func (in *Inlet) LongestCall() (took time.Duration, slow bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.callCost.longestCall, in.callCost.isSlow()
}

// isSlow reports whether the role counts as slow, which requires that WatchCalls was called. Such a role always counts
// as slow if it has a rate limit, or has not been measured yet.
func (c *callCost) isSlow() bool {
	return c.enabled && (c.alwaysSlow || c.rate.PerSecond > 0 || c.totalTime >= time.Duration(c.totalLines)*c.slowThreshold())
}

// slowThreshold returns the time per line at which a role becomes slow.
func (c *callCost) slowThreshold() time.Duration {
	return max(responsecache.SlowLineThreshold, c.lookupTime)
}

// addSample adds the time for some lines to the measurement. It first halves the totals until they fit the window.
func (c *callCost) addSample(lines int, took time.Duration) {
	for c.totalLines > costWindowLines || c.totalTime > costWindowTime && c.totalLines > 1 {
		c.totalLines /= 2
		c.totalTime /= 2
	}
	c.totalLines += lines
	c.totalTime += took
}

// linesSentToHandler returns how many lines of the batch went to the handler, as opposed to being replayed from the
// journal. If the call was fast, it saves the effort of counting lines, and counts records instead.
func (b *Batch) linesSentToHandler(took time.Duration) (lines int) {
	if !b.inlet.callCost.enabled || took < responsecache.SlowLineThreshold {
		return b.Len() - b.call.replayed
	}
	for i := range b.Records {
		lines += int(b.Records[i].lineCount())
	}
	return lines - b.call.replayedLines
}

// recordCall records that the handler processed the given number of lines of b in the given time, while it had
// busyRecords records in all.
func (c *callCost) recordCall(b *Batch, lines int, took time.Duration, busyRecords int) {
	// Ignore a long call if it may have waited for downstream credit, which says nothing about the handler's own cost.
	if !c.enabled || lines == 0 || took >= responsecache.SlowLineThreshold && c.mayHaveBlockedOnCredit(b) {
		return
	}
	c.longestCall = max(c.longestCall, took)
	if b.call.journal != nil { // adapt slowly, because a few lookups stall whenever a node dies
		// Update a moving average, in which the new sample has the weight 1/256.
		c.lookupTime += (min(b.call.lookupTime/time.Duration(lines), maxSlowThresholdFactor*responsecache.SlowLineThreshold) - c.lookupTime) / 256
	}
	// If more records are in the handler than can run concurrently, exclude the time that they spend queued. Each
	// concurrent call is assumed to have as many records as b.
	if maxConcurrent := min(c.meter.handlers, maxMeasuredConcurrency) * b.Len(); busyRecords > maxConcurrent {
		took = took * time.Duration(maxConcurrent) / time.Duration(busyRecords)
	}
	c.addSample(lines, took)
}

// mayHaveBlockedOnCredit reports whether the duration of a call may include a wait for downstream credit. A record's
// last output is sent only after the handler returns, so that is possible only if a record had several outputs or wrote
// to stderr. It is never possible upstream of a merge or an ordered role, where all outputs are sent after the handler
// returns (b.defersOutputs).
func (c *callCost) mayHaveBlockedOnCredit(b *Batch) bool {
	// ordinal is the index of a record's latest regular output, from 0, and stderrCount is the number of its stderr lines.
	if b.defersOutputs || !slices.ContainsFunc(b.emitters[:b.Len()], func(e *recordEmitter) bool { return e.ordinal+e.stderrCount > 0 }) {
		return false
	}
	if blocked := c.meter.snapshot().Blocked; blocked != c.lastBlockedTime {
		c.lastBlockedTime = blocked
		c.blockedAt = time.Now()
	}
	return c.blockedAt.After(b.startedAt)
}
