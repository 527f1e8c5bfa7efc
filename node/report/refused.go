package report

import (
	"weir/consensus"
	"weir/internal/idlereason"
)

// Refused returns why a node refuses roles that it was given, by "pipeline/role". A failed pipeline runs nowhere, and the pipeline of
// a run is its caller's concern, so neither counts.
func Refused(s *consensus.State, n Node) map[string]string {
	refused := make(map[string]string)
	logged, _ := s.Node(n.ID)
	for _, p := range s.Pipelines {
		if p.Failed != nil || p.Removed || p.Owner != "" {
			continue
		}
		for _, r := range p.Roles {
			name := p.Name + "/" + r.Name
			given := logged.Serves(p.Name, r.Name) || r.Lacks(logged) == "" // A command is sent to nodes without its tags too.
			if given && idlereason.IsNodeFault(n.Idle[name]) {
				refused[name] = n.Idle[name]
			}
		}
	}
	return refused
}
