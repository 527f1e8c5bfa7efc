package orchestrator

import (
	"time"

	"weir/topology"
)

// One command may start several nodes at the same time. These form a launch group, whose size is Config.Together, and
// the leader adds them to the roster together.
//
// groupStartTimeout is how long the leader waits for the rest of its group. A node that takes longer has probably died.
const groupStartTimeout = 5 * time.Second

// isAwaitingGroup reports whether this node was launched in a group, and the rest of the group may still be starting.
func (o *Orchestrator) isAwaitingGroup(now time.Time) bool {
	return o.cfg.Together > 0 && now.Sub(o.startedAt) < groupStartTimeout
}

// admissionBaseline returns the snapshot of gossip members that decides which new nodes are added to the roster. The
// orchestrator checks the members periodically, and adds another node only if the baseline has the same information about
// it. Normally the baseline is the members of the previous check, so a node must be seen twice.
//
// While a launch group is starting, the baseline is nil until its last node has appeared, so none of the others is added.
// After that it is the current members, so all are added immediately. Links connect only nodes in the roster, so no record
// flows before every node has found the cluster.
func (o *Orchestrator) admissionBaseline(members map[topology.NodeID]memberInfo, now time.Time) map[topology.NodeID]memberInfo {
	switch {
	case !o.isAwaitingGroup(now):
		return o.prevMembers
	case len(members) < o.cfg.Together:
		return nil
	}
	return members
}
