package admin

import (
	"fmt"
	"slices"

	"weir/consensus"
	"weir/topology"
)

// capShardCounts keeps an edit from resharding existing state. A stateful role divides its state into as many shards as
// its setting `nodes` says. p is the edited pipeline. If it raises that number for a role whose state survives the edit,
// capShardCounts returns p with the existing number, and a warning for each such role. Additional nodes are still of
// use: they compute the partial sums of an aggregate, and hold replicas. capShardCounts is a pure function.
func capShardCounts(s *consensus.State, p topology.Pipeline) (_ topology.Pipeline, warnings []string) {
	old, _ := s.Pipeline(p.Name)
	p.Roles = slices.Clone(p.Roles)
	for i, r := range p.Roles {
		// GoesOn reports that the pipeline resumes with its state, which it does unless it has failed and must start over.
		if shards := len(old.ShardsOf(r.Name)); shards > 0 && r.Nodes > shards && s.GoesOn(old) {
			p.Roles[i].Nodes = shards
			warnings = append(warnings, fmt.Sprintf("the state of role %s stays divided for nodes: %d; --from-start divides it anew", r.Name, shards))
		}
	}
	return p, warnings
}
