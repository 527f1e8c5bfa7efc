package consensus

import (
	"time"

	"weir/consensus/state"
)

// publish replaces the State by next if next is newer. e is the entry that led to next; without e, next is a whole State from
// another node. seen are the elections that the sending node knows.
func (c *Consensus) publish(next *State, e *state.Entry, seen []Election) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if next.Index > c.state.Index { // raft and a watch bring the same entries
		c.publishLocked(next, e, seen)
	}
}

func (c *Consensus) publishLocked(next *State, e *state.Entry, seen []Election) {
	s := *next
	s.Recent = recentOf(&s, c.state, seen, c.resignation.explain(&s), time.Now().UnixMilli())
	c.state, c.advanced = &s, time.Now()
	c.history.backlogs = s.BacklogBytes()
	boundHeap(c.history.backlogs)
	switch {
	case e == nil:
		c.history.restart(s.Index)
	case e.CheckpointsOnly:
		return
	default:
		c.awaited.Take(e)
		c.history.add(e)
	}
	c.notified = s.Index
	close(c.moved)
	c.moved = make(chan struct{})
	if e == nil || !e.Frequent {
		c.told = s.Index
		close(c.changed)
		c.changed = make(chan struct{})
	}
}
