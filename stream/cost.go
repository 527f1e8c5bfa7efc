package stream

import (
	"slices"
	"time"

	"weir/internal/responsecache"
)

// How an inlet tells a slow role from a cheap one. Only a slow role has a journal (journal.go), and only it halts (halt.go).

const (
	// slowLineFactorMax bounds the threshold, as a multiple of responsecache.SlowLineThreshold. The threshold rises with the time of a lookup, as on a
	// busy cluster, since a journal must not cost more than the calls.
	slowLineFactorMax = 10
	// costWidth is the most calls that count as concurrent. The time of further ones is taken for a wait in a queue.
	costWidth = 16
	// costLines and costTime bound what the measure remembers. It takes far more than a busy machine's pause to make a cheap role slow.
	costLines = 4096
	costTime  = 4 * time.Second
)

// cost measures the calls of a role. The inlet's mu guards it.
type cost struct {
	watched bool                  // The role's calls may be costly. It is constant once the inlet runs.
	always  bool                  // They count as slow without a measure.
	left    func() int64          // It returns how many more records may get a call. It is nil if there is no limit.
	store   responsecache.Journal // It is nil if there is no journal.
	took    time.Duration         // The handler took so long for the latest lines.
	lines   int
	longest time.Duration // No batch has taken longer.
	lookup  time.Duration // lookup is the smoothed time of the journal for a line. See slowLineFactorMax.

	journalled int    // So many batches with a journal are in a handler.
	hits       uint64 // The journal has answered so many records, or lines if the rate counts these.
	replayed   uint64 // It has answered so many whole records.

	blocked   time.Duration // This is Times.Blocked at the last look.
	blockedAt time.Time     // That look was the last to see it grow.
}

// WatchCalls says that the handler's calls may be costly. While they are slow, the inlet obeys Halt, and keeps their outputs in j, unless
// that is nil. With always, they count as slow whatever their time. Call it before Run, and again for a new handler.
func (in *Inlet) WatchCalls(j responsecache.Journal, always bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.cost.watched {
		in.cost.watched = true
	}
	in.cost.store = j
	in.cost.always = always
}

// LimitCalls has the handler get no more records at once than left returns, which is called under the inlet's lock.
func (in *Inlet) LimitCalls(left func() int64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.cost.left = left
}

// allowed returns how many records the limit lets the inlet take now. Each one in a handler may yet need a call. The caller has mu.
func (in *Inlet) allowed() int {
	if in.cost.left == nil || in.halt.stops() {
		return batchRecordsMax
	}
	return int(min(in.cost.left()-int64(in.pool.busy), batchRecordsMax))
}

// Recalled returns how many calls the journal has saved, in the unit of the rate.
func (in *Inlet) Recalled() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.cost.hits
}

// LongestCall returns the longest time that the handler has taken for a batch, and whether the role is slow.
func (in *Inlet) LongestCall() (took time.Duration, slow bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.cost.longest, in.slow()
}

// slow reports whether the role is slow, or has not been measured. The caller has mu.
func (in *Inlet) slow() bool {
	c := &in.cost
	return c.watched && (c.always || in.rate.PerSecond > 0 || c.took >= time.Duration(c.lines)*c.threshold())
}

// threshold returns the time for a line from which the role is slow.
func (c *cost) threshold() time.Duration {
	return max(responsecache.SlowLineThreshold, c.lookup)
}

// add notes the time for some lines.
func (c *cost) add(lines int, took time.Duration) {
	for c.lines > costLines || c.took > costTime && c.lines > 1 {
		c.lines /= 2
		c.took /= 2
	}
	c.lines += lines
	c.took += took
}

// calledLines returns how many lines the handler got of a batch that took so long. It does not count those of a quick one.
func (b *Batch) calledLines(took time.Duration) (lines int) {
	if !b.in.cost.watched || took < responsecache.SlowLineThreshold {
		return b.Len() - b.call.replayed
	}
	for i := range b.Records {
		lines += int(b.Records[i].lines())
	}
	return lines - b.call.replayedLines
}

// measure notes that the handler has finished so many lines of a batch. The caller has mu.
func (in *Inlet) measure(b *Batch, lines int, took time.Duration) {
	c := &in.cost
	if !c.watched || lines == 0 || took >= responsecache.SlowLineThreshold && in.mayHaveWaited(b) {
		return
	}
	c.longest = max(c.longest, took)
	if b.call.store != nil { // It rises slowly, since a few lookups wait whenever a node dies.
		c.lookup += (min(b.call.lookup/time.Duration(lines), slowLineFactorMax*responsecache.SlowLineThreshold) - c.lookup) / 256
	}
	if width := min(in.share.width(), costWidth) * b.Len(); in.pool.busy > width {
		took = took * time.Duration(width) / time.Duration(in.pool.busy)
	}
	c.add(lines, took)
	in.reviewHalt()
}

// mayHaveWaited reports whether the time of a batch may include a wait for credit. Only a record's last output leaves after the handler.
func (in *Inlet) mayHaveWaited(b *Batch) bool {
	if b.trailed || !slices.ContainsFunc(b.emitters[:b.Len()], func(e *emitter) bool { return e.ordinal+e.errs > 0 }) {
		return false
	}
	c := &in.cost
	if blocked := in.pool.meter.now().Blocked; blocked != c.blocked {
		c.blocked = blocked
		c.blockedAt = time.Now()
	}
	return c.blockedAt.After(b.began)
}

// recalled notes that the journal has answered some lines in the place of one call. They count as slow, or the role would look cheap
// and stop asking the journal. The caller has mu.
func (in *Inlet) recalled(lines int) {
	in.cost.add(lines, 4*in.cost.threshold()*time.Duration(lines))
	if !in.rate.Lines {
		lines = 1
	}
	in.cost.hits += uint64(lines)
}
