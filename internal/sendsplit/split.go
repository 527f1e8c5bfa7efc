// Package sendsplit decides how a role with send: split keeps the IDs of its records repeatable. It is pure.
//
// A record's ID names the roles that it has passed. If a redelivered record took another branch, it would arrive with another ID, and be
// stored or counted twice. There are two ways to prevent that:
//
//   - Branches that are twins give their outputs the same IDs. A record may then take whichever is free.
//   - Otherwise the record's ID chooses the branch, so each attempt takes the same one.
//
// Branches that never meet, and lead to no role with state, need neither: their sinks could not drop each other's duplicates anyway.
package sendsplit

import (
	"slices"

	"weir/topology"
)

// MustRouteByID reports whether a record's ID must choose between an edge and the others of its port.
func MustRouteByID(p topology.Pipeline, e topology.Edge) bool {
	if from, _ := p.Role(e.From); from.Send != topology.SendSplit {
		return false
	}
	x := p.Index()
	heads := branches(x, e)
	if len(heads) < 2 || areTwins(p, x, heads) {
		return false
	}
	reached := make(map[string]bool)
	for _, head := range heads {
		roles := x.Downstream(nil, head)
		roles[head] = true
		for name := range roles {
			if r, _ := p.Role(name); reached[name] || r.Kind == topology.KindWhole {
				return true
			}
			reached[name] = true
		}
	}
	return false
}

// CanonicalRole returns the role whose name the IDs of a role's outputs have. That is the role itself unless it has twins.
func CanonicalRole(p topology.Pipeline, role string) string {
	in := p.Graph.In(role)
	if len(in) != 1 {
		return role
	}
	if from, _ := p.Role(in[0].From); from.Send != topology.SendSplit {
		return role
	}
	x := p.Index()
	heads := branches(x, in[0])
	if !areTwins(p, x, heads) {
		return role
	}
	return slices.Min(heads)
}

// branches returns the roles to which the edges of e's port lead.
func branches(x *topology.Index, e topology.Edge) (heads []string) {
	for _, other := range x.Out(e.From) {
		if other.Port == e.Port {
			heads = append(heads, other.To)
		}
	}
	return heads
}

// areTwins reports whether each role is a branch by itself, and all send to the same roles. No two of them get the same record, so
// their outputs can share IDs.
func areTwins(p topology.Pipeline, x *topology.Index, roles []string) bool {
	for _, name := range roles {
		if r, _ := p.Role(name); r.Kind.Ends() || len(x.In(name)) != 1 || len(x.Out(name)) != len(x.Out(roles[0])) {
			return false
		}
		for _, e := range x.Out(name) {
			e.From = roles[0]
			if !x.Has(e) {
				return false
			}
		}
	}
	return true
}
