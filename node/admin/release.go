package admin

import (
	"slices"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/pipefile"
	"weir/node/api"
	"weir/topology"
)

// checkRemember refuses to ship a role with remember while a living node runs an older release, since no node could run that role.
// A pipeline with an Owner is exempt: that node stores the answers.
func checkRemember(p topology.Pipeline, s *consensus.State, members []gossip.Member) error {
	i := slices.IndexFunc(p.Roles, pipefile.IsShippedWithCache)
	if i < 0 || p.Owner != "" || s.Answers != nil {
		return nil
	}
	for _, m := range members {
		if m.State == gossip.StateAlive && m.Rules <= consensus.RulesQueue {
			return api.BadConfig.Errorf("role %s has remember, which needs release 0.5.0 on all nodes, and node %s has an older one: upgrade it first",
				p.Roles[i].Name, m.ID)
		}
	}
	return nil
}
