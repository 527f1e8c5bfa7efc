package check

import (
	"time"

	"weir/topology"
)

// pauseChecker examines the events of a simulated run. It checks that a paused role neither reads nor dequeues records
// once all nodes know of the pause. It checks only while no fault is active, because a partitioned node cannot learn of
// the pause. recordChecker checks that the role works again after it is resumed.
//
// A paused pipeline may cause no events, so the checker must observe the end of a pause before the faultTracker does.
//
// Each property that the simulator checks has a short code, which appears below as a string. Checks are counted, and
// violations reported, under that code.
type pauseChecker struct {
	run         *checkedRun
	faults      *faultTracker
	paused      map[string]bool            // roles that the cluster has paused; "" stands for the entire pipeline
	dequeued    map[LifeID]uint64          // by incarnation of a link, which a LifeID identifies: records that handlers have dequeued
	pausedReads map[topology.NodeID]uint64 // by node: records that its tap has read while paused
	isUncounted bool                       // the latest pause has yet to reach all nodes, and so has not been checked
}

func newPauseChecker(run *checkedRun, faults *faultTracker) *pauseChecker {
	return &pauseChecker{
		run: run, faults: faults,
		paused: make(map[string]bool), dequeued: make(map[LifeID]uint64), pausedReads: make(map[topology.NodeID]uint64),
	}
}

func (c *pauseChecker) observe(e *Event) {
	if c.isUncounted && len(c.paused) > 0 && c.hasPropagated(e.At) {
		c.run.checkCounts["A6"]++
		c.isUncounted = false
	}
	switch e.Kind {
	case EventPaused: // Text is the role, as in EventResumed
		c.paused[e.Text], c.isUncounted = true, true
		clear(c.pausedReads)
	case EventResumed:
		delete(c.paused, e.Text)
	case EventRead: // Text is the partition
		tap := TapOf(e.Text)
		// The result of a whole-input role is read like a tap, but it is in flight, and a paused pipeline delivers it.
		isPaused := c.paused[tap] || c.paused[""] && !c.run.expect.Whole[tap]
		if !c.hasPropagated(e.At) || !isPaused {
			return
		}
		// One record is allowed, because the tap may have been in the middle of a read when it was paused.
		if c.pausedReads[e.Node]++; c.pausedReads[e.Node] > 1 {
			c.run.report("A6", e.At, recordFilter(e.Record), "%s reads record %s while %s is paused", e.Node, recordName(e.Record), tap)
		}
	case EventTaken: // e.N is the total number of records that handlers have dequeued from the link incarnation e.Life
		previous := c.dequeued[e.Life]
		c.dequeued[e.Life] = e.N
		if role := c.run.history.Life(e.Life).Link.Edge.To; c.hasPropagated(e.At) && c.paused[role] && e.N > previous {
			c.run.report("A6", e.At, eventFilter{links: []LifeID{e.Life}, kinds: []EventKind{EventTaken}},
				"%s takes %d records while %s is paused", e.Node, e.N-previous, role)
		}
	}
}

// hasPropagated reports whether all nodes have had time to learn of a pause. No fault may be active, and no node's
// process may be frozen. Also, the longest time that a message then takes must have passed since
// faults.changedAt. That is the time of the last change of faults, and the pause itself counts as one.
func (c *pauseChecker) hasPropagated(now time.Duration) bool {
	f := c.faults
	return f.activeFaults == 0 && len(f.frozen) == 0 && now-f.changedAt >= f.worst.deliveryTimeout()
}
