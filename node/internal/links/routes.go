package links

import (
	"errors"
	"slices"

	"weir/consensus/state"
	"weir/node/internal/membership"
	"weir/topology"
)

// PinRoutes sets Pinned on the routes whose slots must stay with their owners, because no node can be ejected from the
// downstream role. A route describes how an edge distributes its records. PinRoutes modifies routes and returns it.
func PinRoutes(routes map[topology.Edge]topology.Route, s *state.State, p state.Pipeline) map[topology.Edge]topology.Route {
	full := p.WithDraining()
	for e, route := range routes {
		to, _ := full.Role(e.To)
		// The slots of a whole-input role never move. Those of any other keyed edge can move only if at least two nodes serve
		// the role. route.Owners is nil if the edge is not keyed.
		route.Pinned = to.Kind == topology.KindWhole || route.Owners != nil && membership.CountServing(full, e.To, s.Roster) < 2
		routes[e] = route
	}
	return routes
}

// HasUndeliverable reports whether the cluster has already deleted one of closingEdges. These are edges that an edit has
// removed or changed, and on which this node still has records.
func HasUndeliverable(closingEdges []topology.Edge, p state.Pipeline) bool {
	// p.Leaving has the edges that the cluster is still draining.
	return slices.ContainsFunc(closingEdges, func(e topology.Edge) bool { return !slices.Contains(p.Leaving.Edges, e) })
}

// ErrUndeliverable reports records that can never be delivered. When an edit removes an edge, the leader waits until
// the nodes report that the edge is empty, and only then deletes it. But it asks only the nodes in the roster, so a
// node that was out of the roster at the time may still have records for that edge.
var ErrUndeliverable = errors.New("records are on an edge that was removed or changed, and the cluster did not know of them")
