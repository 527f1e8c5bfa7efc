package orchestrator

import (
	"time"

	"weir/topology"
)

// groupStartTimeout is how long the leader waits for all the nodes that were launched as a group with it.
// Config.Together is the size of that group, or 0 if there is none. A node that takes longer has probably died.
const groupStartTimeout = 5 * time.Second

// isAwaitingGroup reports whether this node was launched in a group, and the rest of the group may still be starting.
func (o *Orchestrator) isAwaitingGroup(now time.Time) bool {
	return o.cfg.Together > 0 && now.Sub(o.startedAt) < groupStartTimeout
}

// admissionBaseline returns the members that nodesToAdmit compares with: a node is added to the roster only if it is
// unchanged from this baseline. Normally these are the members in the orchestrator's previous reconciliation round.
//
// While a group is starting, the baseline is nil, which admits no other node, until the last one has appeared. Then it
// is the current members, which admits all immediately. No record thus flows before every node has found the cluster.
func (o *Orchestrator) admissionBaseline(members map[topology.NodeID]memberInfo, now time.Time) map[topology.NodeID]memberInfo {
	switch {
	case !o.isAwaitingGroup(now):
		return o.prevMembers
	case len(members) < o.cfg.Together:
		return nil
	}
	return members
}
