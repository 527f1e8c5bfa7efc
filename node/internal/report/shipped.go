package report

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/failure/reasoncode"
	"weir/topology"
)

// Arriving means that the files of a shipped role have not reached a node yet. It is one of the reasons in Node.Idle,
// the map in which a node reports why its roles are not running. A shipped role is one whose definition the cluster
// distributes, in the field Spec, so that nodes can run it without a pipeline file of their own.
const Arriving = "its files are on their way"

// startFailures returns the nodes that cannot start a role which is shipped to them, and why. A Survey is the result of
// polling all nodes, and its field Last holds the latest report of each.
func (v Survey) startFailures(s *state.State, p state.Pipeline) (reasons []idleRole) {
	for _, r := range p.Roles {
		for _, n := range s.Roster {
			// Some roles run on only a fixed number of nodes. MayServe returns an error for all other nodes, which are not expected
			// to run the role.
			last, name := v.Last[n.ID], p.Name+"/"+r.Name
			isLeftOut := reasoncode.IsPermanent(last.IdleCode(name)) || last.IdleCode(name) == reasoncode.Building
			if reason := last.Idle[name]; r.Spec != "" && isLeftOut && p.MayServe(r, n.ID) == nil {
				reasons = append(reasons, idleRole{r.Name, n.ID, reason})
			}
		}
	}
	return reasons
}

// describeOutdated describes the nodes on which a role keeps an earlier version, and why. It returns "" if there are none.
func (v Survey) describeOutdated(s *state.State, p state.Pipeline) string {
	var reasons []string
	for _, r := range p.Roles {
		for _, n := range s.Roster {
			if reason := v.Last[n.ID].Outdated[p.Name+"/"+r.Name]; reason != "" {
				reasons = append(reasons, fmt.Sprintf("role %s keeps its previous version on %s: %s", r.Name, n.ID, reason))
			}
		}
	}
	return strings.Join(reasons, "; ")
}

// rolesOfNode returns the roles that a node was started with, followed by those that it runs because they were shipped
// to it.
func (v Survey) rolesOfNode(s *state.State, n topology.Node) []string {
	var shipped []string
	for _, r := range v.Last[n.ID].Roles {
		p, _ := s.Pipeline(r.Pipeline)
		role, _ := p.WithDraining().Role(r.Role)
		// A role is shipped either as a definition, in Spec, or as a shell command, in Sh. Put is true for a tap whose records
		// come from the command `weir put`. No node of the cluster runs such a tap, so it is not listed. Nor are the roles that
		// the node was started with, for which Serves is true, because n.Roles already has them.
		if (role.Spec != "" || role.Sh != "") && !role.Put && !n.Serves(r.Pipeline, r.Role) {
			shipped = append(shipped, r.Pipeline+"/"+r.Role)
		}
	}
	slices.Sort(shipped)
	return append([]string{}, slices.Concat(n.Roles, shipped)...) // never nil, even if the node has no roles
}
