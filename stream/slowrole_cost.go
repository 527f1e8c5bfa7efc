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
	enabled          bool                  // WatchCalls was called; constant once the inlet runs
	alwaysSlow       bool                  // treat the role as slow regardless of measurements
	remainingRecords func() int64          // how many more records may be passed to the handler; nil if unlimited
	journal          responsecache.Journal // nil if the role has no output journal
	totalTime        time.Duration         // time that the handler took for the last totalLines lines
	totalLines       int
	longestCall      time.Duration // longest time for one batch
	lookupTime       time.Duration // smoothed journal lookup time per line; see maxSlowThresholdFactor

	journalingBatches int    // batches that a handler is processing now, and whose outputs will go to the journal
	savedCalls        uint64 // calls that the journal has made unnecessary; counts lines if the rate limit does
	replayedRecords   uint64 // records that were replayed entirely from the journal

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
	in.callCost.journal = j
	in.callCost.alwaysSlow = always
}

// LimitCalls caps the number of calls that the role makes. remaining returns how many more records may get a call, and
// the inlet never lets its handlers have more records than that at a time. remaining is called with the inlet's lock
// held.
func (in *Inlet) LimitCalls(remaining func() int64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.callCost.remainingRecords = remaining
}

// remainingCallQuota returns how many more records the inlet may take under LimitCalls. Records that are already in a
// handler count against the limit, because each may still need a call. The caller must hold in.mu.
func (in *Inlet) remainingCallQuota() int {
	if in.callCost.remainingRecords == nil || in.halt.isActive() { // during a halt, the records that the inlet takes get no call
		return maxBatchRecords
	}
	return int(min(in.callCost.remainingRecords()-int64(in.pool.busyRecords), maxBatchRecords))
}

// Recalled returns the number of journal hits, which are calls that the output journal has saved. It is unrelated to
// the recall of records in work stealing. It counts lines if the role's rate limit does, and records otherwise.
func (in *Inlet) Recalled() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.callCost.savedCalls
}

// LongestCall returns the longest time that the handler has taken for a batch, and whether the role counts as slow.
func (in *Inlet) LongestCall() (took time.Duration, slow bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.callCost.longestCall, in.isSlow()
}

// isSlow reports whether the role counts as slow, which requires that WatchCalls was called. Such a role always counts
// as slow if it has a rate limit, or has not been measured yet. The caller must hold in.mu.
func (in *Inlet) isSlow() bool {
	c := &in.callCost
	return c.enabled && (c.alwaysSlow || in.rate.PerSecond > 0 || c.totalTime >= time.Duration(c.totalLines)*c.slowThreshold())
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

// recordCallCost records that the handler processed the given number of lines of b in the given time. The caller must
// hold in.mu.
func (in *Inlet) recordCallCost(b *Batch, lines int, took time.Duration) {
	c := &in.callCost
	// Ignore a long call if it may have waited for downstream credit, which says nothing about the handler's own cost.
	if !c.enabled || lines == 0 || took >= responsecache.SlowLineThreshold && in.mayHaveBlockedOnCredit(b) {
		return
	}
	c.longestCall = max(c.longestCall, took)
	if b.call.journal != nil { // adapt slowly, because a few lookups stall whenever a node dies
		// Update a moving average, in which the new sample has the weight 1/256.
		c.lookupTime += (min(b.call.lookupTime/time.Duration(lines), maxSlowThresholdFactor*responsecache.SlowLineThreshold) - c.lookupTime) / 256
	}
	// If more records are in the handler than can run concurrently, exclude the time that they spend queued. The work
	// stealer knows how many calls the handler runs concurrently, and each is assumed to have as many records as b.
	if maxConcurrent := min(in.stealer.concurrency(), maxMeasuredConcurrency) * b.Len(); in.pool.busyRecords > maxConcurrent {
		took = took * time.Duration(maxConcurrent) / time.Duration(in.pool.busyRecords)
	}
	c.addSample(lines, took)
	in.reevaluateHalt()
}

// mayHaveBlockedOnCredit reports whether the duration of a call may include a wait for downstream credit. A record's
// last output is sent only after the handler returns, so that is possible only if a record had several outputs or wrote
// to stderr. It is never possible upstream of a merge or an ordered role, where all outputs are sent after the handler
// returns (b.defersOutputs).
func (in *Inlet) mayHaveBlockedOnCredit(b *Batch) bool {
	// ordinal is the index of a record's latest regular output, from 0, and stderrCount is the number of its stderr lines.
	if b.defersOutputs || !slices.ContainsFunc(b.emitters[:b.Len()], func(e *recordEmitter) bool { return e.ordinal+e.stderrCount > 0 }) {
		return false
	}
	c := &in.callCost
	if blocked := in.pool.meter.snapshot().Blocked; blocked != c.lastBlockedTime {
		c.lastBlockedTime = blocked
		c.blockedAt = time.Now()
	}
	return c.blockedAt.After(b.startedAt)
}

// recordJournalHit records that the journal has supplied the outputs for some lines in place of one call. The lines
// count as a slow call, of four times the threshold. Otherwise the role would look cheap and stop consulting the journal.
// The caller must hold in.mu.
func (in *Inlet) recordJournalHit(lines int) {
	in.callCost.addSample(lines, 4*in.callCost.slowThreshold()*time.Duration(lines))
	if !in.rate.Lines {
		lines = 1
	}
	in.callCost.savedCalls += uint64(lines)
}
