package report

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus"
	"weir/internal/idlereason"
	"weir/topology"
)

// Arriving is the "awaiting files" reason in Node.Idle, which says why a role does not run: the files of a shipped role
// have not reached the node yet. A shipped role is one whose definition (Spec) the cluster distributes, so that nodes
// can run it without a pipeline file of their own.
const Arriving = idlereason.AwaitingFiles

// describeStartFailures describes the nodes that cannot start a role which is shipped to them, and why. It returns ""
// if there are none.
func (v Survey) describeStartFailures(s *consensus.State, p consensus.Pipeline) string {
	var reasons []string
	for _, r := range p.Roles {
		for _, n := range s.Roster {
			// Check each node's latest report. Skip a node that is only a standby for the role, for which MayServe fails.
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
		// A role is shipped as a definition or as a shell command (Sh). A tap for `weir put` (Put) is never assigned to a node.
		if (role.Spec != "" || role.Sh != "") && !role.Put && !n.Serves(r.Pipeline, r.Role) {
			shipped = append(shipped, r.Pipeline+"/"+r.Role)
		}
	}
	slices.Sort(shipped)
	return append([]string{}, slices.Concat(n.Roles, shipped)...)
}
