package links

import (
	"errors"
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/node/internal/membership"
	"weir/stream/receive"
	"weir/topology"
)

// Validate returns an error unless s contains the link's edge, and the nodes at both ends serve their roles.
func Validate(s *state.State, l *receive.Incoming, sender, receiver topology.NodeID) error {
	p, ok := s.Pipeline(l.Pipeline)
	full := p.WithDraining() // includes the draining roles and edges
	switch {
	case !ok:
		return fmt.Errorf("there is no pipeline %s", l.Pipeline)
	case p.Failed != nil:
		return fmt.Errorf("pipeline %s failed: %s", l.Pipeline, p.Failed.Reason)
	}
	type endpoint struct {
		id   topology.NodeID
		role string
	}
	ends := []endpoint{{receiver, l.To}}
	if edge := l.Edge(); IsInjection(full, l.From) {
		if err := validateInjectionLink(s, full, edge, sender); err != nil {
			return err
		}
	} else {
		ends = append(ends, endpoint{sender, l.From})
		if !slices.ContainsFunc(full.Graph.Edges, func(e topology.Edge) bool {
			return e.From == edge.From && e.Port == edge.Port && e.To == edge.To
		}) {
			return fmt.Errorf("pipeline %s has no edge %v", l.Pipeline, edge)
		}
	}
	for _, end := range ends {
		if node, ok := s.Node(end.id); !ok || !full.ServedBy(node, end.role) {
			return fmt.Errorf("node %s does not serve role %s of pipeline %s", end.id, end.role, l.Pipeline)
		}
	}
	return nil
}

// IsInjection reports whether a link that starts at fromRole carries the records of a dead-letter replay or of weir
// put. The link of a replay starts at no role. That of weir put starts at a tap that no node serves, and whose field Put
// is set.
func IsInjection(p topology.Pipeline, fromRole string) bool {
	role, _ := p.Role(fromRole)
	return fromRole == "" || role.Put
}

// validateInjectionLink validates the link of a dead-letter replay or of weir put. Its sender must be in the roster, but
// need not serve a role.
func validateInjectionLink(s *state.State, p topology.Pipeline, edge topology.Edge, sender topology.NodeID) error {
	to, has := p.Role(edge.To)
	switch {
	case !has || to.Kind == topology.KindTap:
		return fmt.Errorf("pipeline %s has no role %s that takes records", p.Name, edge.To)
	case edge.From != "" && !slices.ContainsFunc(p.Graph.Out(edge.From), func(e topology.Edge) bool { return e.To == edge.To }):
		return fmt.Errorf("pipeline %s has no edge %s -> %s", p.Name, edge.From, edge.To)
	case !membership.Has(s, sender):
		return errors.New("the sending node is not a cluster member")
	}
	return nil
}
