package session

import (
	"slices"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// rejectionGracePeriod is how long all nodes of a role must reject it before the run fails. A node rejects a role if it is
// meant to serve the role but reports that it cannot. The rejection may be mistaken at first, because a restarted node
// relies on its saved copy of the cluster's state, which may be outdated, until it hears from a leader.
const rejectionGracePeriod = 2 * time.Second

// rejectionTracker detects a role that all of its nodes reject, for example because they lack a required tag. `weir run`
// and `weir up` start a fixed set of nodes, so they must fail instead of waiting for another node.
type rejectionTracker struct {
	role  string // the rejected role, or ""
	since time.Time
}

// check is called with each polled status of the cluster. It returns an error once a role has been rejected for
// rejectionGracePeriod while the cluster had a quorum.
func (r *rejectionTracker) check(p *plan.Plan, startedNodes []plan.LocalNode, status api.Status, now time.Time) error {
	role, reason := findRejectedRole(p, startedNodes, status.Nodes)
	switch {
	case role == "" || !status.Quorum:
		r.role = ""
	case role != r.role:
		r.role, r.since = role, now
	case now.Sub(r.since) >= rejectionGracePeriod:
		return exitcode.Errorf(exitcode.Config, "role %s cannot run: %s", role, reason)
	}
	return nil
}

// findRejectedRole returns the first role that all of its nodes permanently reject, and one of their reasons. It considers
// only startedNodes, which this run has started, and ignores nodes that the user has added by hand.
func findRejectedRole(p *plan.Plan, startedNodes []plan.LocalNode, nodeStatuses []api.Node) (role, reason string) {
	for _, name := range p.Roles() {
		var reasons []string
		for _, n := range nodeStatuses {
			// Under `weir run`, a single node with the fixed ID RunNodeID serves every role. Otherwise each node serves one.
			serves := p.RunMode().Place == plan.SingleNode && n.ID == datadir.RunNodeID || slices.Contains(startedNodes, plan.LocalNode{ID: n.ID, Role: name})
			// NotRunning gives, for each role, the reason why the node does not run it.
			key := p.File().Pipeline.Name + "/" + name
			if serves && reasoncode.IsPermanent(n.NotRunningCode(key)) {
				reasons = append(reasons, n.NotRunning[key])
			}
		}
		if len(reasons) >= max(p.File().Roles[name].Nodes, 1) { // Nodes is the number of nodes that the run starts for the role.
			return name, reasons[0]
		}
	}
	return "", ""
}
