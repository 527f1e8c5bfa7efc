package consensus

import (
	"time"

	"weir/consensus/state"
)

// publish makes next the node's current State, unless it is not newer, and wakes the goroutines that wait for changes.
// Both the raft FSM and the watch of another node deliver States this way.
//
// e is the entry that produced next, or nil if next is a complete State from a snapshot or another node. elections is
// the election history of the node that sent it, if any.
func (c *Consensus) publish(next *State, e *state.Entry, elections []Election) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if next.Index > c.state.Index { // Raft and a watch may deliver the same entries.
		c.publishLocked(next, e, elections)
	}
}

// publishLocked is like publish, but replaces the State unconditionally. The caller holds c.mu.
//
// Frequent changes wake fewer goroutines: checkpoints signal neither Moved nor Changed, and jobs signal only Moved.
func (c *Consensus) publishLocked(next *State, e *state.Entry, elections []Election) {
	s := *next
	s.Recent = recentElections(&s, c.state, elections, c.lastStepDown.electionReason(&s), time.Now().UnixMilli())
	c.state, c.advancedAt = &s, time.Now()
	c.history.backlogBytes = s.BacklogBytes()
	limitHeapForBacklog(c.history.backlogBytes)
	switch {
	case e == nil:
		c.history.reset(s.Index)
	case e.CheckpointsOnly:
		return
	default:
		c.awaitedJobs.Take(e)
		c.history.add(e)
	}
	c.movedIndex = s.Index
	close(c.moved)
	c.moved = make(chan struct{})
	if e == nil || !e.Frequent {
		c.changedIndex = s.Index
		close(c.changed)
		c.changed = make(chan struct{})
	}
}
