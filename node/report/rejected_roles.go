package report

import (
	"weir/consensus"
	"weir/internal/idlereason"
)

// Refused returns the roles that node n was assigned but cannot run, as a map from "pipeline/role" to the reason. A node
// with such a role fails its readiness probe. Pipelines that have failed or are being removed do not count, since a
// failed one runs nowhere. Nor does a pipeline with an Owner: it belongs to one CLI command, which reports its problems.
func Refused(s *consensus.State, n Node) map[string]string {
	reasons := make(map[string]string)
	entry, _ := s.Node(n.ID)
	for _, p := range s.Pipelines {
		if p.Failed != nil || p.Removed || p.Owner != "" {
			continue
		}
		for _, r := range p.Roles {
			name := p.Name + "/" + r.Name
			// A role is assigned to the node if the node serves it, or lacks none of the tags that the role requires. A shipped role
			// also reaches the nodes that lack those tags, but they are not expected to run it.
			assigned := entry.Serves(p.Name, r.Name) || r.Lacks(entry) == ""
			if assigned && idlereason.IsNodeFault(n.Idle[name]) { // Idle has the reason why a role does not run
				reasons[name] = n.Idle[name]
			}
		}
	}
	return reasons
}
