package report

import (
	"weir/consensus"
	"weir/internal/idlereason"
)

// Refused returns the roles that node n was assigned but rejects, as a map from "pipeline/role" to the reason. A node
// with such a role fails its readiness probe. Pipelines that have failed or are being removed do not count, since a
// failed one runs nowhere. Nor does a pipeline with an Owner, which is the concern of the command that runs it.
func Refused(s *consensus.State, n Node) map[string]string {
	reasons := make(map[string]string)
	entry, _ := s.Node(n.ID)
	for _, p := range s.Pipelines {
		if p.Failed != nil || p.Removed || p.Owner != "" {
			continue
		}
		for _, r := range p.Roles {
			name := p.Name + "/" + r.Name
			// A role is assigned if the node lists it, or has all its tags. The tags matter because a role's shell command is also
			// sent to nodes that lack them.
			assigned := entry.Serves(p.Name, r.Name) || r.Lacks(entry) == ""
			if assigned && idlereason.IsNodeFault(n.Idle[name]) { // Idle has the reason why a role does not run
				reasons[name] = n.Idle[name]
			}
		}
	}
	return reasons
}
