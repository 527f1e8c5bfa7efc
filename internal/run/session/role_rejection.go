package session

import (
	"slices"
	"time"

	"weir/internal/exitcode"
	"weir/internal/idlereason"
	"weir/internal/plan"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// rejectionGracePeriod is how long all nodes of a role must decline to run it (reject it) before the run fails. A
// restarted node evaluates its roles against its saved cluster state, which may be outdated, until it hears from a
// leader.
const rejectionGracePeriod = 2 * time.Second

// rejectionTracker detects a role that all of its nodes reject, for example because they lack a required tag.
// A local run has a fixed set of nodes, so it must fail instead of waiting for another node.
type rejectionTracker struct {
	role  string // the rejected role, or ""
	since time.Time
}

// check evaluates a status. It returns an error once a role has been rejected for rejectionGracePeriod while the
// cluster had a quorum.
func (r *rejectionTracker) check(p *plan.Plan, runNodes []plan.LocalNode, st api.Status, now time.Time) error {
	role, reason := findRejectedRole(p, runNodes, st.Nodes)
	switch {
	case role == "" || !st.Quorum:
		r.role = ""
	case role != r.role:
		r.role, r.since = role, now
	case now.Sub(r.since) >= rejectionGracePeriod:
		return exitcode.Errorf(exitcode.Config, "role %s cannot run: %s", role, reason)
	}
	return nil
}

// findRejectedRole returns the first role that all of its nodes permanently reject, and one of their reasons. nodes has
// the status of every node. Only runNodes count, which are those that this run has started, and not nodes that the user
// has added by hand.
func findRejectedRole(p *plan.Plan, runNodes []plan.LocalNode, nodes []api.Node) (role, reason string) {
	for _, name := range p.Roles() {
		var reasons []string
		for _, n := range nodes {
			// Under `weir run`, the single node serves every role. Otherwise each node serves one.
			serves := p.RunMode().Place == plan.SingleNode && n.ID == datadir.RunNodeID || slices.Contains(runNodes, plan.LocalNode{ID: n.ID, Role: name})
			// NotRunning gives, for each role, the reason why the node does not run it.
			reason := n.NotRunning[p.File().Pipeline.Name+"/"+name]
			if serves && idlereason.IsPermanent(reason) {
				reasons = append(reasons, reason)
			}
		}
		if len(reasons) >= max(p.File().Roles[name].Nodes, 1) {
			return name, reasons[0]
		}
	}
	return "", ""
}
