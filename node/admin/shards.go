package admin

import (
	"fmt"
	"slices"

	"weir/consensus"
	"weir/topology"
)

// keepShards returns p with no more shards for a role than its state is divided into, and a note for each such role. The further nodes
// still compute the partial sums of an aggregate, and hold copies. It is pure.
func keepShards(s *consensus.State, p topology.Pipeline) (_ topology.Pipeline, notes []string) {
	old, _ := s.Pipeline(p.Name)
	p.Roles = slices.Clone(p.Roles)
	for i, r := range p.Roles {
		if shards := len(old.ShardsOf(r.Name)); shards > 0 && r.Nodes > shards && s.GoesOn(old) {
			p.Roles[i].Nodes = shards
			notes = append(notes, fmt.Sprintf("the state of role %s stays divided for nodes: %d; --from-start divides it anew", r.Name, shards))
		}
	}
	return p, notes
}
