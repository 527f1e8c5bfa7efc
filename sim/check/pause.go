package check

import (
	"time"

	"weir/topology"
)

// pauseRules checks that a paused role takes no records, as soon as all nodes know of the pause. It checks only while there is no
// other fault, because a node that is cut off does not know. recordRules checks that the role works again afterwards.
type pauseRules struct {
	c      *check
	quiet  *quiet
	paused map[string]bool            // roles that the cluster has paused; "" = the whole pipeline
	taken  map[LifeID]uint64          // records that handlers took
	waited map[topology.NodeID]uint64 // records that a tap read during its pause; one is allowed
}

func newPauseRules(c *check, q *quiet) *pauseRules {
	return &pauseRules{
		c: c, quiet: q,
		paused: make(map[string]bool), taken: make(map[LifeID]uint64), waited: make(map[topology.NodeID]uint64),
	}
}

func (r *pauseRules) see(e *Event) {
	switch e.Kind {
	case EventPaused:
		r.c.checks["A6"]++
		r.paused[e.Text] = true
		clear(r.waited)
	case EventResumed:
		delete(r.paused, e.Text)
	case EventRead:
		tap := TapOf(e.Text)
		if !r.calm(e.At) || !r.paused[tap] && !r.paused[""] {
			return
		}
		if r.waited[e.Node]++; r.waited[e.Node] > 1 {
			r.c.violated("A6", e.At, aboutRecord(e.Record), "%s reads record %s while %s is paused", e.Node, recordName(e.Record), tap)
		}
	case EventTaken:
		before := r.taken[e.Life]
		r.taken[e.Life] = e.N
		if role := r.c.h.Life(e.Life).Link.Edge.To; r.calm(e.At) && r.paused[role] && e.N > before {
			r.c.violated("A6", e.At, subject{lives: []LifeID{e.Life}, kinds: []EventKind{EventTaken}},
				"%s takes %d records while %s is paused", e.Node, e.N-before, role)
		}
	}
}

// calm reports whether all nodes have had the time to learn of a pause.
func (r *pauseRules) calm(now time.Duration) bool {
	q := r.quiet
	return q.on == 0 && len(q.frozen) == 0 && now-q.last >= DeliveryMax
}
