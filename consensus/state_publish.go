package consensus

import (
	"time"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
)

// publish makes next the node's current State if next is newer, and wakes the goroutines that wait for changes.
// States come from the raft FSM, or from a watch: a stream of committed entries from another node.
//
// e is the entry that produced next, or nil if next is a complete State from a snapshot or another node. If next came
// from another node, elections is that node's list of recent leader elections.
func (c *Consensus) publish(next *state.State, e *state.Entry, elections []state.Election) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if next.Index > c.state.Index { // Raft and a watch may deliver the same entries.
		c.publishLocked(next, e, elections)
	}
}

// publishLocked is like publish, but replaces the State unconditionally. The caller holds c.mu.
//
// Jobs change far more often than the rest of the State, and most waiters do not care about them. There are therefore
// two channels to wait on. Each is closed and replaced to signal a change:
//
//   - c.changed signals the rare changes, such as those to pipelines or the roster.
//   - c.moved signals those too, and also every change to jobs.
//
// Neither signals a new checkpoint of a tap. c.changedIndex and c.movedIndex hold the log index of each one's last signal.
func (c *Consensus) publishLocked(next *state.State, e *state.Entry, elections []state.Election) {
	s := *next
	// Extend the list of recent elections, which each node keeps outside the log. If the previous leader stepped down
	// voluntarily, its reason is recorded with the election that followed.
	s.Recent = recentElections(&s, c.state, elections, c.lastStepDown.electionReason(&s), time.Now().UnixMilli())
	c.state, c.stateReplacedAt = &s, time.Now()
	// c.history holds the recent log entries, for sending to observers. The larger the backlog of jobs is, the more
	// entries it retains.
	c.history.backlogBytes = s.BacklogBytes()
	// Go's garbage collector lets the heap grow to twice the live data, which is too much if the backlog is huge.
	logstore.LimitHeapForBacklog(c.history.backlogBytes)
	switch {
	case e == nil:
		c.history.reset(s.Index)
	case e.CheckpointsOnly:
		return
	default:
		// Clients of this node may be waiting for jobs that e has ended. Take moves those results out of e, and keeps them.
		c.awaitedJobs.Take(e)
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
