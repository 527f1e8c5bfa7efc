package runner

import (
	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// shareRates sets the rate of each role that runs here to this node's share.
func (rn *Runner) shareRates(s *consensus.State, p topology.Pipeline) {
	for _, rr := range rn.all() {
		if rr.key.Pipeline == p.Name && rr.cfg.Rate.PerSecond > 0 {
			rr.inlet.SetRate(shareOf(rr.cfg.Rate, p, rr.key.Role, s.Roster))
		}
	}
}

// shareOf divides a rate by the number of nodes that serve the role.
func shareOf(rate stream.Rate, p topology.Pipeline, role string, roster []topology.Node) stream.Rate {
	rate.PerSecond /= float64(max(servers(p, role, roster), 1))
	return rate
}

// servers counts the nodes that serve a role.
func servers(p topology.Pipeline, role string, roster []topology.Node) (nodes int) {
	for _, n := range roster {
		if p.ServedBy(n, role) {
			nodes++
		}
	}
	return nodes
}
