package admin

import (
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/topology"
)

// capShardCounts keeps an edit of a pipeline file from resharding the state that its roles already have. A stateful role
// divides its state into as many shards as its key `nodes` says.
//
// p is the edited pipeline. If it raises `nodes` for a role whose state survives the edit, capShardCounts returns p with
// the existing number, and a warning for each such role. Additional nodes are still of use: they hold replicas, and
// pre-aggregate input before it goes to a shard. capShardCounts is a pure function.
func capShardCounts(cluster *state.State, p topology.Pipeline) (_ topology.Pipeline, warnings []string) {
	deployed, _ := cluster.Pipeline(p.Name)
	p.Roles = slices.Clone(p.Roles)
	for i, r := range p.Roles {
		// The state survives only if the pipeline resumes. A failed one may have to start over.
		if shards := len(deployed.ShardsOf(r.Name)); shards > 0 && r.Nodes > shards && cluster.Resumes(deployed) {
			p.Roles[i].Nodes = shards
			warnings = append(warnings, fmt.Sprintf("the state of role %s stays divided for nodes: %d; --from-start redistributes it", r.Name, shards))
		}
	}
	return p, warnings
}
