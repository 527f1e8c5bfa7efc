package report

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus"
	"weir/internal/idlereason"
	"weir/topology"
)

// Arriving is why a role with a Spec does not run on a node yet, in Node.Idle.
const Arriving = idlereason.AwaitingFiles

// unfit says which nodes cannot start a role that is shipped to them, and why; "": all can.
func (v Survey) unfit(s *consensus.State, p consensus.Pipeline) string {
	var reasons []string
	for _, r := range p.Roles {
		for _, n := range s.Roster {
			if why := v.Last[n.ID].Idle[p.Name+"/"+r.Name]; r.Spec != "" && idlereason.IsPermanent(why) && p.MayServe(r, n.ID) == nil {
				reasons = append(reasons, fmt.Sprintf("role %s does not run on %s: %s", r.Name, n.ID, why))
			}
		}
	}
	return strings.Join(reasons, "; ")
}

// rolesOn returns the roles that a node was started with, and then those that it runs because their programs were sent to it.
func (v Survey) rolesOn(s *consensus.State, n topology.Node) []string {
	var sent []string
	for _, r := range v.Last[n.ID].Roles {
		p, _ := s.Pipeline(r.Pipeline)
		role, _ := p.Whole().Role(r.Role)
		if (role.Spec != "" || role.Sh != "") && !role.Put && !n.Serves(r.Pipeline, r.Role) {
			sent = append(sent, r.Pipeline+"/"+r.Role)
		}
	}
	slices.Sort(sent)
	return append([]string{}, slices.Concat(n.Roles, sent)...)
}
