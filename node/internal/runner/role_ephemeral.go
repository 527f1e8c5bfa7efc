package runner

import (
	"slices"

	"weir/consensus/state"
	"weir/internal/failure/reasoncode"
	"weir/topology"
)

// checkEphemeralMayClaim keeps the state of role r off an ephemeral node, such as a spot instance. It returns an error if
// self is ephemeral and enough persistent nodes could claim the role. The node then does not start the role.
//
// The check matters only for a whole-input role (KindWhole) with its state in spool files, because that state stays on
// the nodes that claim the role first. State in shards needs no check, since the leader chooses the nodes for shards.
func checkEphemeralMayClaim(s *state.State, p state.Pipeline, r topology.Role, self topology.Node) error {
	claimed := slices.ContainsFunc(p.Claims, func(c state.Claim) bool { return c.Role == r.Name && c.Holder == self.ID })
	if !self.Ephemeral() || r.Kind != topology.KindWhole || claimed || len(p.ShardsOf(r.Name)) > 0 {
		return nil
	}
	persistent := slices.DeleteFunc(slices.Clone(s.Roster), func(n topology.Node) bool { return n.Ephemeral() || !p.ServedBy(n, r.Name) })
	if len(persistent) < max(r.Nodes, 1) { // r.Nodes is the number of nodes that the role needs
		return nil
	}
	return reasoncode.Errorf(reasoncode.Standby,
		"this node is ephemeral, so it leaves the state of role %s to %s, and stands by", r.Name, persistent[0].ID)
}
