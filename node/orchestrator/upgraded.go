package orchestrator

import (
	"weir/consensus"
	"weir/gossip"
)

// AllKnow reports whether the cluster may take a version of the rules. Any node may ask.
func AllKnow(rules int, s *consensus.State, members []gossip.Member) bool {
	return allKnow(rules, s, ours(members, s.LogID))
}
