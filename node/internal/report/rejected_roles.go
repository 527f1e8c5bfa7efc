package report

import (
	"weir/consensus/state"
	"weir/internal/failure/reasoncode"
)

// Refused returns the roles that node n is expected to run but cannot, as a map from "pipeline/role" to the reason. A
// node with such a role fails its readiness probe.
//
// Pipelines that have failed or are being removed are left out, because no node is expected to start their roles. So is
// a pipeline with an Owner: it belongs to one CLI command, which reports its problems itself.
func Refused(s *state.State, n Node) map[string]string {
	reasons := make(map[string]string)
	entry, _ := s.Node(n.ID)
	for _, p := range s.Pipelines {
		if p.Failed != nil || p.Removed || p.Owner != "" {
			continue
		}
		for _, r := range p.Roles {
			name := p.Name + "/" + r.Name
			// The node is expected to run a role if its roster entry lists the role, or if it has all tags that the role requires.
			// The tags matter because a shipped role is sent to nodes without them too.
			assigned := entry.Serves(p.Name, r.Name) || r.MissingTag(entry) == ""
			// n.Idle says why a role is not running. Count only the reasons for which somebody has to fix this node.
			if assigned && reasoncode.IsNodeFault(n.IdleCode(name)) {
				reasons[name] = n.Idle[name]
			}
		}
	}
	return reasons
}
