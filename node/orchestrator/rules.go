package orchestrator

import (
	"context"
	"slices"

	"weir/consensus"
	"weir/gossip"
	"weir/topology"
)

// raise makes the cluster use the rules of this program as soon as all nodes know them.
func (o *Orchestrator) raise(ctx context.Context, members map[topology.NodeID]member) {
	if s := o.cfg.Ledger.State(); s.Rules >= consensus.RulesNow || !allKnow(consensus.RulesNow, s, members) {
		return
	}
	if err := o.cfg.Ledger.Propose(ctx, consensus.Raise(consensus.RulesNow)); err != nil {
		o.cfg.Log.Info("rules not raised, trying again", "err", err)
		return
	}
	o.cfg.Log.Info("all nodes are upgraded: older programs cannot join from now on", "rules", consensus.RulesNow)
}

// allKnow reports whether the nodes of the roster, the voters and all living members know a version of the rules. A voter counts also
// while it is away, because the cluster may need its vote.
func allKnow(rules int, s *consensus.State, members map[topology.NodeID]member) bool {
	for _, m := range members {
		if m.state == gossip.StateAlive && m.rules < rules {
			return false
		}
	}
	return !slices.ContainsFunc(slices.Concat(idsOf(s.Roster), s.Voters), func(id topology.NodeID) bool {
		known, _ := s.Node(id)
		return members[id].rules < rules || members[id].node.Boot < known.Boot
	})
}
