package runner

import (
	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// updateRateLimits sets the rate limit of each local role of a pipeline. A role's configured rate applies to the
// cluster as a whole, so each of its nodes gets an equal share.
func (rn *Runner) updateRateLimits(s *consensus.State, p topology.Pipeline) {
	for _, rr := range rn.allRoles() {
		if rr.key.Pipeline == p.Name && rr.cfg.Rate.PerSecond > 0 {
			rr.inlet.SetRate(ratePerNode(rr.cfg.Rate, p, rr.key.Role, s.Roster))
		}
	}
}

// ratePerNode divides a rate by the number of nodes that serve the role.
func ratePerNode(rate stream.Rate, p topology.Pipeline, role string, roster []topology.Node) stream.Rate {
	rate.PerSecond /= float64(max(countServingNodes(p, role, roster), 1))
	return rate
}

// countServingNodes returns the number of nodes in roster that serve a role.
func countServingNodes(p topology.Pipeline, role string, roster []topology.Node) (nodes int) {
	for _, n := range roster {
		if p.ServedBy(n, role) {
			nodes++
		}
	}
	return nodes
}
