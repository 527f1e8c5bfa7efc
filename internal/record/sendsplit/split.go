// Package sendsplit keeps record IDs deterministic downstream of a role with "send: split", which sends each record
// to just one of several branches. All of its functions are pure.
//
// A record's ID depends on the roles that it has passed through. If a redelivered record took a different branch,
// it would arrive with a different ID, escape deduplication, and be stored or counted twice. There are two ways to
// prevent that:
//
//   - If each branch is a single role, and all of them feed the same roles, the branches are called interchangeable.
//     They give their outputs the same IDs, so a record may take whichever branch has capacity.
//   - Otherwise the record's ID selects the branch, so that every attempt takes the same one.
//
// Neither is done for branches that never converge, and that lead to no stateful role. Such branches end in different
// sinks, and one sink cannot recognize a duplicate of what another has written, whatever its ID is.
package sendsplit

import (
	"slices"

	"weir/topology"
)

// MustRouteByID reports whether the branch that a record takes must be chosen by the record's ID. The branches in
// question are e and the other edges that start at the same port (output) of the same role.
func MustRouteByID(p topology.Pipeline, e topology.Edge) bool {
	if from, _ := p.Role(e.From); from.Send != topology.SendSplit {
		return false
	}
	index := p.Index()
	branchRoles := portTargets(index, e)
	if len(branchRoles) < 2 || areInterchangeable(p, index, branchRoles) {
		return false
	}
	reached := make(map[string]bool)
	for _, branch := range branchRoles {
		roles := index.Downstream(nil, branch) // nil: search the entire downstream graph
		roles[branch] = true
		for name := range roles {
			// IDs must be stable if two branches converge, or if one reaches a whole-input role, which stores its input.
			if r, _ := p.Role(name); reached[name] || r.Kind == topology.KindWhole {
				return true
			}
			reached[name] = true
		}
	}
	return false
}

// CanonicalRole returns the name from which the IDs of a role's outputs are derived. For interchangeable branches
// of a split, that is the alphabetically first of them. For any other role, it is the role's own name.
func CanonicalRole(p topology.Pipeline, role string) string {
	in := p.Graph.In(role)
	if len(in) != 1 {
		return role
	}
	if from, _ := p.Role(in[0].From); from.Send != topology.SendSplit {
		return role
	}
	index := p.Index()
	branchRoles := portTargets(index, in[0])
	if !areInterchangeable(p, index, branchRoles) {
		return role
	}
	return slices.Min(branchRoles)
}

// portTargets returns the targets of all edges that start at the same port as e.
func portTargets(index *topology.Index, e topology.Edge) (targets []string) {
	for _, other := range index.Out(e.From) {
		if other.Port == e.Port {
			targets = append(targets, other.To)
		}
	}
	return targets
}

// areInterchangeable reports whether the given roles, which are the first roles of the branches of a split, can give
// their outputs the same IDs. Each must have the split as its only input, pass its records on, and have the same
// outbound edges as the others. The shared IDs cannot collide, because the split sends each record to only one role.
func areInterchangeable(p topology.Pipeline, index *topology.Index, roles []string) bool {
	for _, name := range roles {
		if r, _ := p.Role(name); r.Kind.IsDestination() || len(index.In(name)) != 1 || len(index.Out(name)) != len(index.Out(roles[0])) {
			return false
		}
		for _, e := range index.Out(name) {
			e.From = roles[0]
			if !index.Has(e) {
				return false
			}
		}
	}
	return true
}
