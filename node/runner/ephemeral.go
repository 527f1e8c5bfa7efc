package runner

import (
	"fmt"
	"slices"

	"weir/consensus"
	"weir/topology"
)

// yieldsState returns an error if a node is ephemeral, and enough other nodes could claim a role with state. The leader places shards, but
// spool files stay with the nodes that claim them first.
func yieldsState(s *consensus.State, p consensus.Pipeline, r topology.Role, self topology.Node) error {
	claimed := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return c.Role == r.Name && c.Holder == self.ID })
	if !self.Ephemeral() || r.Kind != topology.KindWhole || claimed || len(p.ShardsOf(r.Name)) > 0 {
		return nil
	}
	lasting := slices.DeleteFunc(slices.Clone(s.Roster), func(n topology.Node) bool { return n.Ephemeral() || !p.ServedBy(n, r.Name) })
	if len(lasting) < max(r.Nodes, 1) {
		return nil
	}
	return fmt.Errorf("this node is ephemeral, so it leaves the state of role %s to %s, and stands by", r.Name, lasting[0].ID)
}
