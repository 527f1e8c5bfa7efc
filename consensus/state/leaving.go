package state

import "weir/topology"

// Leaving is the part of a graph that ends. Its taps stop reading. Its edges get no new records from roles that stay.
type Leaving struct {
	Edges []topology.Edge      `json:"edges,omitempty"`
	Keys  []topology.EdgeKey   `json:"keys,omitempty"`  // of these edges
	Lossy []topology.EdgeLossy `json:"lossy,omitempty"` // of these edges
	Roles []topology.Role      `json:"roles,omitempty"` // sorted by name

	Compress []topology.EdgeCompress `json:"compress,omitempty"` // of these edges

	// Closed are those of the edges that were closed before the last change. They stay so when the role before them leaves too.
	Closed []topology.Edge `json:"closed,omitempty"`
	// Trails are those that the edges had.
	Trails []edgeTrail `json:"trails,omitempty"`
}

type edgeTrail struct {
	topology.Edge
	topology.Trail
}

// IsZero reports whether nothing is leaving.
func (l Leaving) IsZero() bool { return len(l.Edges) == 0 && len(l.Roles) == 0 }

// leaving returns the roles and edges that old has and p does not have.
func leaving(old, p topology.Pipeline) (l Leaving) {
	before, after := old.Index(), p.Index()
	for _, e := range old.Graph.Edges {
		if after.Has(e) {
			continue
		}
		l.Edges = append(l.Edges, e)
		if key, ok := before.Key(e); ok {
			l.Keys = append(l.Keys, topology.EdgeKey{Edge: e, Key: key})
		}
		if drops := before.LossyOf(e); drops != "" {
			l.Lossy = append(l.Lossy, topology.EdgeLossy{Edge: e, Drops: drops})
		}
		if with := before.CompressOf(e); with != "" {
			l.Compress = append(l.Compress, topology.EdgeCompress{Edge: e, With: with})
		}
	}
	for _, r := range old.Roles {
		if _, stays := p.Role(r.Name); !stays {
			l.Roles = append(l.Roles, r)
		}
	}
	return l
}

// leavingTrails returns the trails of the edges that p does not have.
func leavingTrails(old Pipeline, p topology.Pipeline) (trails []edgeTrail) {
	was, before, after := old.allTrails(), old.Whole().Index(), p.Index()
	for _, role := range old.Whole().Graph.Roles() {
		for _, e := range before.Out(role) {
			if t, had := was[e]; had && !after.Has(e) {
				trails = append(trails, edgeTrail{e, t})
			}
		}
	}
	return trails
}
