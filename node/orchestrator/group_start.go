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

// admissionBaseline returns the members against which new nodes are checked. The orchestrator periodically compares the
// members with the roster, and adds a node only if its entry is unchanged from this baseline. Normally the baseline is
// the members at the previous comparison, so a node must be seen twice.
//
// While a group is starting, the baseline is nil until the last node has appeared, so no other node is added. Then it is
// the current members, so all are added immediately. No record thus flows before every node has found the cluster.
func (o *Orchestrator) admissionBaseline(members map[topology.NodeID]memberInfo, now time.Time) map[topology.NodeID]memberInfo {
	switch {
	case !o.isAwaitingGroup(now):
		return o.prevMembers
	case len(members) < o.cfg.Together:
		return nil
	}
	return members
}
