package runner

import (
	"weir/consensus/state"
	"weir/node/internal/membership"
	"weir/stream/datapath"
	"weir/topology"
)

// updateRateLimits sets the rate limit of each role of a pipeline that runs on this node. The "rate" in the pipeline file
// is a limit for all nodes of the role together, so each of them gets an equal share.
func (rn *Runner) updateRateLimits(s *state.State, p topology.Pipeline) {
	for _, role := range rn.allRoles() {
		if role.key.Pipeline == p.Name && role.cfg.Rate.PerSecond > 0 {
			role.inlet.SetRate(ratePerNode(role.cfg.Rate, p, role.key.Role, s.Roster))
		}
	}
}

// ratePerNode divides a rate by the number of nodes that serve the role.
func ratePerNode(rate datapath.Rate, p topology.Pipeline, role string, roster []topology.Node) datapath.Rate {
	rate.PerSecond /= float64(max(membership.CountServing(p, role, roster), 1))
	return rate
}
