package runner

import (
	"fmt"
	"slices"

	"weir/consensus"
	"weir/topology"
)

// deferToPersistentNodes keeps state off an ephemeral node, such as a spot instance. It returns an error if self is
// ephemeral and enough persistent nodes could claim the role. The check matters only for state in spool files, which
// stays with the nodes that claim it first. Shards are placed by the leader.
func deferToPersistentNodes(s *consensus.State, p consensus.Pipeline, r topology.Role, self topology.Node) error {
	claimed := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return c.Role == r.Name && c.Holder == self.ID })
	if !self.Ephemeral() || r.Kind != topology.KindWhole || claimed || len(p.ShardsOf(r.Name)) > 0 {
		return nil
	}
	persistent := slices.DeleteFunc(slices.Clone(s.Roster), func(n topology.Node) bool { return n.Ephemeral() || !p.ServedBy(n, r.Name) })
	if len(persistent) < max(r.Nodes, 1) {
		return nil
	}
	return fmt.Errorf("this node is ephemeral, so it leaves the state of role %s to %s, and stands by", r.Name, persistent[0].ID)
}
