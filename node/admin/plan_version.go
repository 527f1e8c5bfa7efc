package admin

import (
	"slices"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/pipefile"
	"weir/node/api"
	"weir/topology"
)

// checkRememberSupported returns an error if p ships a role with the key `remember` while a live node runs a release
// before 0.5.0. Such a role stores its responses in a cluster-wide response cache. That cache is created only once all
// nodes support it, so no node could run the role.
//
// The check passes if the cache, which the state calls Answers, already exists. It also passes if a command such as
// `weir run` is running the pipeline. p.Owner is then that command's own node, which stores the responses itself.
func checkRememberSupported(p topology.Pipeline, s *state.State, members []gossip.Member) error {
	i := slices.IndexFunc(p.Roles, pipefile.IsShippedWithCache)
	if i < 0 || p.Owner != "" || s.Answers != nil {
		return nil
	}
	for _, m := range members {
		// m.Rules is the node's feature version. Releases before 0.5.0 have at most RulesQueue, the one that added job backlogs.
		if m.State == gossip.StateAlive && m.Rules <= state.RulesQueue {
			return api.BadConfig.Errorf("role %s has remember, which needs release 0.5.0 on all nodes, and node %s has an older one: upgrade it first",
				p.Roles[i].Name, m.ID)
		}
	}
	return nil
}
