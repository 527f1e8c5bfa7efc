package check

import (
	"maps"
	"slices"
	"time"
)

// progressCheckInterval is the least time between two checks of all partitions.
const progressCheckInterval = 500 * time.Millisecond

// progressChecker checks that records keep moving while no fault is active, under any Conditions (property I32). A
// partition with unread or unacked records must get an ack within Expect.Stall, even if it has never been opened.
//
// The checker examines the time before an event, so it must observe the event before the faultTracker does.
type progressChecker struct {
	run        *checkedRun
	faults     *faultTracker
	partitions map[string]*partitionProgress // by name
	names      map[uint64]string             // by partition index
	checkedAt  time.Duration
}

// partitionProgress describes the latest opening of a partition.
type partitionProgress struct {
	opening      *Event // nil if there has been none
	unacked      int
	readAll      bool
	waitingSince time.Duration // the latest ack, or the latest time at which none was due
}

func newProgressChecker(run *checkedRun, faults *faultTracker) *progressChecker {
	c := &progressChecker{run: run, faults: faults, partitions: make(map[string]*partitionProgress), names: make(map[uint64]string)}
	for name := range run.expect.Readers {
		c.partitions[name] = new(partitionProgress)
	}
	return c
}

func (c *progressChecker) observe(e *Event) {
	if e.At-c.checkedAt >= progressCheckInterval && e.Kind != EventKept { // Scans for dead letters continue after the run.
		c.checkAll(e.At)
	}
	switch e.Kind {
	case EventOpened: // Opening a partition again is no progress, so its wait continues.
		if c.partitions[e.Text] == nil {
			c.partitions[e.Text] = &partitionProgress{waitingSince: e.At}
		}
		p := c.partitions[e.Text]
		p.opening, p.unacked, p.readAll = e, 0, false
		c.names[e.Record>>RecordBits] = e.Text
	case EventRead, EventAcked, EventReadAll, EventAppended:
		if p := c.partitions[c.names[e.Record>>RecordBits]]; p != nil {
			p.track(e)
		}
	}
}

func (p *partitionProgress) track(e *Event) {
	switch {
	case e.Kind == EventAppended:
		p.readAll = false
	case e.N != p.opening.N || e.Record>>RecordBits != p.opening.Record>>RecordBits: // of an earlier opening
	case e.Kind == EventRead:
		p.unacked++
	case e.Kind == EventAcked:
		p.unacked--
		p.waitingSince = e.At
	case e.Kind == EventReadAll:
		p.readAll = true
	}
}

func (c *progressChecker) checkAll(now time.Duration) {
	c.checkedAt = now
	if c.run.expect.Stall == 0 {
		return
	}
	limit := c.faults.worst.Extend(c.run.expect.Stall, FormationExchanges)
	for _, name := range slices.Sorted(maps.Keys(c.partitions)) {
		p := c.partitions[name]
		if !c.isAckDue(name, p) {
			p.waitingSince = now
			continue
		}
		c.run.checkCounts["I32"]++
		if since := max(p.waitingSince, c.faults.changedAt); now-since > limit {
			c.run.report("I32", now, eventFilter{since: c.faults.changedAt},
				"no record of %s has been acked since %v, though no fault is active", name, since)
			p.waitingSince = now
		}
	}
}

// isAckDue reports whether a partition has work left, and the cluster has all that it needs for that work.
func (c *progressChecker) isAckDue(name string, p *partitionProgress) bool {
	x, tap := &c.run.expect, TapOf(name)
	hasUnread := !p.readAll && !x.Whole[tap] // A whole-input role has no output before its input is complete.
	if !hasUnread && p.unacked == 0 || c.faults.isDisturbed() || c.faults.hasLostQuorum() {
		return false
	}
	for role, isWhole := range x.Whole {
		isDown := func(node string) bool { return !c.faults.isRunning(node) }
		if isWhole && slices.ContainsFunc(x.Nodes[role], isDown) { // No other node takes over its keys.
			return false
		}
	}
	hasReader := p.opening != nil && !c.faults.down[p.opening.Node] || slices.ContainsFunc(x.Readers[name], c.faults.isRunning)
	return hasReader && c.faults.hasLiveRoles(tap, x)
}
