package check

import (
	"time"

	"weir/topology"
)

// maxIdleTime is how long a process may stay free while one record of its role waits. A record that waits in a handler goes
// back after 0.5 s, and a backlog is offered at least every 0.5 s. The record may then need a second move.
const maxIdleTime = 2 * time.Second

// idleChecker checks that no process stays free while a record waits for a call, whether at its tap, on a link, in an inlet or
// in a handler. It covers the role that reports EventFreeProcs, until the first fault, pause or stop. A node counts from
// its first link.
type idleChecker struct {
	run    *checkedRun
	faults *faultTracker

	role     string
	isOver   bool
	reads    []*Event // in order; the first is the oldest record that has not started
	started  map[uint64]bool
	linkedAt map[topology.NodeID]time.Duration
	freeAt   map[topology.NodeID]time.Duration // since when the node has had a free process
}

func newIdleChecker(run *checkedRun, faults *faultTracker) *idleChecker {
	return &idleChecker{
		run: run, faults: faults, started: make(map[uint64]bool),
		linkedAt: make(map[topology.NodeID]time.Duration), freeAt: make(map[topology.NodeID]time.Duration),
	}
}

func (c *idleChecker) observe(e *Event) {
	if c.isOver = c.isOver || c.faults.hadFault || c.faults.isDisturbed() || len(c.faults.down) > 0; c.isOver {
		return
	}
	switch e.Kind {
	case EventRead:
		c.reads = append(c.reads, e)
	case EventLinkAccept:
		if _, isKnown := c.linkedAt[e.Node]; !isKnown {
			c.linkedAt[e.Node] = e.At
		}
	case EventFreeProcs:
		c.role = e.Text
		c.checkNode(e.Node, e.At)
		if _, wasFree := c.freeAt[e.Node]; e.N == 0 {
			delete(c.freeAt, e.Node)
		} else if !wasFree {
			c.freeAt[e.Node] = e.At
		}
	case EventHandled:
		if e.Text == c.role {
			c.start(e)
		}
	}
}

// start ends the wait of a record. If that was the oldest, it first checks all nodes against it.
func (c *idleChecker) start(e *Event) {
	c.run.checkCounts["I37"]++
	if len(c.reads) > 0 && c.reads[0].Record == e.Record {
		for node := range c.freeAt {
			c.checkNode(node, e.At)
		}
	}
	for c.started[e.Record] = true; len(c.reads) > 0 && c.started[c.reads[0].Record]; {
		c.reads = c.reads[1:]
	}
}

// checkNode reports a violation if the node has had a free process for too long while the oldest record has waited.
func (c *idleChecker) checkNode(node topology.NodeID, now time.Duration) {
	freeAt, isFree := c.freeAt[node]
	linkedAt, isLinked := c.linkedAt[node]
	if !isFree || !isLinked || len(c.reads) == 0 {
		return
	}
	read := c.reads[0]
	if idle := now - max(freeAt, linkedAt, read.At); idle > maxIdleTime {
		filter := eventFilter{record: &read.Record, nodes: []topology.NodeID{node}, kinds: []EventKind{EventFreeProcs}}
		c.run.report("I37", now, filter, "%s has had a free process for %v, while record %s waited", node, idle, recordName(read.Record))
		c.freeAt[node] = now
	}
}
