package report

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus"
	"weir/internal/idlereason"
	"weir/topology"
)

// Arriving is the reason that a node reports for not running a shipped role whose files have not reached it yet. Such
// reasons are listed by role in Node.Idle. A shipped role is one whose definition (Spec) the cluster distributes, so
// that nodes can run it without a pipeline file of their own.
const Arriving = idlereason.AwaitingFiles

// describeStartFailures describes the nodes that cannot start a role which is shipped to them, and why. It returns ""
// if there are none. A Survey is the result of polling all nodes, and its field Last holds the latest report of each.
func (v Survey) describeStartFailures(s *consensus.State, p consensus.Pipeline) string {
	var reasons []string
	for _, r := range p.Roles {
		for _, n := range s.Roster {
			// MayServe returns an error for a node that is only a standby for the role. Such a node is not expected to run it.
			if reason := v.Last[n.ID].Idle[p.Name+"/"+r.Name]; r.Spec != "" && idlereason.IsPermanent(reason) && p.MayServe(r, n.ID) == nil {
				reasons = append(reasons, fmt.Sprintf("role %s does not run on %s: %s", r.Name, n.ID, reason))
			}
		}
	}
	return strings.Join(reasons, "; ")
}

// rolesOfNode returns the roles that a node was started with, followed by those that it runs because they were shipped
// to it.
func (v Survey) rolesOfNode(s *consensus.State, n topology.Node) []string {
	var shipped []string
	for _, r := range v.Last[n.ID].Roles {
		p, _ := s.Pipeline(r.Pipeline)
		role, _ := p.Whole().Role(r.Role) // Whole includes removed roles that are still draining
		// A role is shipped as a definition (Spec) or as a shell command (Sh). Put marks the tap that `weir put` writes to,
		// which is never assigned to a node. Serves is true for the roles that the node was started with.
		if (role.Spec != "" || role.Sh != "") && !role.Put && !n.Serves(r.Pipeline, r.Role) {
			shipped = append(shipped, r.Pipeline+"/"+r.Role)
		}
	}
	slices.Sort(shipped)
	return append([]string{}, slices.Concat(n.Roles, shipped)...)
}
