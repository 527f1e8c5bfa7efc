// Package membership answers questions about the roster, the list of nodes in the cluster state. It is pure.
package membership

import (
	"slices"

	"weir/consensus/state"
	"weir/topology"
)

// IsCurrent reports whether s lists the present incarnation of this node. If not, s may have been loaded from
// disk, and be far behind the log.
func IsCurrent(s *state.State, self topology.Node) bool {
	logged, _ := s.Node(self.ID)
	return logged.Boot == self.Boot
}

// IsHolderActive reports whether the holder of a claim has neither restarted nor left since it got the claim.
func IsHolderActive(s *state.State, c state.Claim) bool {
	holder, admitted := s.Node(c.Holder)
	return admitted && holder.Boot == c.Boot
}

// Has reports whether s lists a node.
func Has(s *state.State, id topology.NodeID) bool {
	_, ok := s.Node(id)
	return ok
}

// Served reports whether any node of the roster other than except serves a role. An empty except excludes no node.
func Served(s *state.State, p topology.Pipeline, role string, except topology.NodeID) bool {
	return slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return n.ID != except && p.ServedBy(n, role) })
}

// CountServing returns the number of nodes in roster that serve a role.
func CountServing(p topology.Pipeline, role string, roster []topology.Node) (nodes int) {
	for _, n := range roster {
		if p.ServedBy(n, role) {
			nodes++
		}
	}
	return nodes
}
