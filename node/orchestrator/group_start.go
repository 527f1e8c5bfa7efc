package orchestrator

import (
	"time"

	"weir/topology"
)

// groupStartTimeout is how long the leader waits for all the nodes that were launched as a group with it
// (Config.Together). A node that takes longer has probably died.
const groupStartTimeout = 5 * time.Second

// isAwaitingGroup reports whether this node was launched in a group, and the rest of the group may still be starting.
func (o *Orchestrator) isAwaitingGroup(now time.Time) bool {
	return o.cfg.Together > 0 && now.Sub(o.startedAt) < groupStartTimeout
}

// admissionBaseline returns the members that nodesToAdmit compares with: a node is admitted to the cluster only if it
// is unchanged from this baseline. Normally these are the members of the previous round. While a group is starting, no
// other node is admitted until the last one has appeared, and then all are admitted immediately. No record thus flows
// before every node has found the cluster.
func (o *Orchestrator) admissionBaseline(members map[topology.NodeID]memberInfo, now time.Time) map[topology.NodeID]memberInfo {
	switch {
	case !o.isAwaitingGroup(now):
		return o.prevMembers
	case len(members) < o.cfg.Together:
		return nil
	}
	return members
}
