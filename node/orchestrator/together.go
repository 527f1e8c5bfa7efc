package orchestrator

import (
	"time"

	"weir/topology"
)

// togetherWait is how long the leader waits for all nodes that start together with it. One that takes longer has probably died.
const togetherWait = 5 * time.Second

// gathering reports whether nodes that start together with this one are still to be admitted.
func (o *Orchestrator) gathering(now time.Time) bool {
	return o.cfg.Together > 0 && now.Sub(o.began) < togetherWait
}

// steady returns the members that may be admitted if they have not changed since. As a rule, these are those of the round before. Nodes
// that start together are admitted as soon as the last one is there, so that no record flows before all have found the cluster.
func (o *Orchestrator) steady(members map[topology.NodeID]member, now time.Time) map[topology.NodeID]member {
	switch {
	case !o.gathering(now):
		return o.seen
	case len(members) < o.cfg.Together:
		return nil
	}
	return members
}
