package consensus

import (
	"time"

	"weir/consensus/state"
)

// publish makes next the node's current State if next is newer, and wakes the goroutines that wait for changes.
// States come from the raft FSM, or from a watch: a stream of committed entries from another node.
//
// e is the entry that produced next, or nil if next is a complete State from a snapshot or another node. elections
// lists the recent leader elections as the sending node knows them, if there is such a node.
func (c *Consensus) publish(next *State, e *state.Entry, elections []Election) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if next.Index > c.state.Index { // Raft and a watch may deliver the same entries.
		c.publishLocked(next, e, elections)
	}
}

// publishLocked is like publish, but replaces the State unconditionally. The caller holds c.mu.
//
// Waiters choose between two channels, so that frequent changes wake fewer goroutines. Each channel is closed and
// replaced to signal a change, and has a field with the log index of its last signal:
//
//   - c.moved signals every change, including job updates, except for new checkpoints of taps.
//   - c.changed signals only the rare changes: those to something other than checkpoints and jobs.
func (c *Consensus) publishLocked(next *State, e *state.Entry, elections []Election) {
	s := *next
	// Extend the list of recent elections, which each node keeps outside the log. If the previous leader stepped down
	// voluntarily, its reason is recorded with the election that followed.
	s.Recent = recentElections(&s, c.state, elections, c.lastStepDown.electionReason(&s), time.Now().UnixMilli())
	c.state, c.stateReplacedAt = &s, time.Now()
	// c.history holds the recent log entries, for sending to observers.
	c.history.backlogBytes = s.BacklogBytes()
	// Keep the garbage collector from doubling the memory that the backlog of jobs occupies.
	limitHeapForBacklog(c.history.backlogBytes)
	switch {
	case e == nil:
		c.history.reset(s.Index)
	case e.CheckpointsOnly:
		return
	default:
		c.awaitedJobs.Take(e) // Retain the results of ended jobs that local clients are waiting for.
		c.history.add(e)
	}
	c.movedIndex = s.Index
	close(c.moved)
	c.moved = make(chan struct{})
	if e == nil || !e.Frequent { // Frequent marks the entries, such as job updates, that do not signal c.changed.
		c.changedIndex = s.Index
		close(c.changed)
		c.changed = make(chan struct{})
	}
}
