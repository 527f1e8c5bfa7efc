package orchestrator

import (
	"weir/consensus"
	"weir/gossip"
)

// AllKnow reports whether the cluster may take a version of the rules. Any node may ask. skipUnseen leaves out the nodes of the
// roster whose present start gossip has not seen.
func AllKnow(rules int, s *consensus.State, members []gossip.Member, skipUnseen bool) bool {
	seen := ours(members, s.LogID)
	for _, n := range s.Roster {
		if skipUnseen && seen[n.ID].node.Boot < n.Boot {
			seen[n.ID] = member{node: n, rules: rules}
		}
	}
	return allKnow(rules, s, seen)
}
