package topology

import (
	"cmp"
	"slices"
)

// Lossy edges. The role before such an edge never waits for the nodes behind it. Instead, the edge drops records.

// Lossy says which record an edge drops when no node behind it takes more; "" = none, the edge is not lossy.
type Lossy string

// The ways to drop records.
const (
	LossyNewest Lossy = "newest" // the new record
	LossyOldest Lossy = "oldest" // of some that wait for a node, the one that has waited longest
)

// EdgeLossy is a lossy edge.
type EdgeLossy struct {
	Edge
	Drops Lossy `json:"drops"`
}

// LossyOf returns what an edge drops.
func (p Pipeline) LossyOf(e Edge) Lossy {
	i := slices.IndexFunc(p.Lossy, func(l EdgeLossy) bool { return l.Edge == e })
	if i < 0 {
		return ""
	}
	return p.Lossy[i].Drops
}

// BehindLossy reports whether a lossy edge leads to a role, or to one before it.
func (p Pipeline) BehindLossy(role string) bool { return p.LossyRoles()[role] }

// LossyRoles returns all roles that are BehindLossy.
func (p Pipeline) LossyRoles() map[string]bool {
	if len(p.Lossy) == 0 {
		return nil
	}
	var first []string
	for _, l := range p.Lossy {
		first = append(first, l.To)
	}
	roles := p.Index().Downstream(nil, first...)
	for _, role := range first {
		roles[role] = true
	}
	return roles
}

// checkLossy checks that nothing behind a lossy edge needs all records, and that they also go elsewhere.
func (p Pipeline) checkLossy(ps *Problems, x *Index) {
	if len(p.Lossy) == 0 {
		return
	}
	safe := make(map[source]bool) // the ports with an edge that is not lossy
	for _, e := range p.Graph.Edges {
		if x.LossyOf(e) == "" {
			safe[source{e.From, e.Port}] = true
		}
	}
	needy := make(map[string]string) // by role: one that needs all records, and is that role or downstream of it
	for _, r := range p.Roles {
		if r.Gather != "" || r.Kind == KindWhole || r.Kind == KindMerge {
			needy[r.Name] = r.Name
			for role := range x.Upstream(func(role string) bool { return needy[role] != "" }, r.Name) {
				needy[role] = cmp.Or(needy[role], r.Name)
			}
		}
	}
	for _, l := range p.Lossy {
		from, _ := p.Role(l.From)
		_, keyed := x.keys[l.Edge]
		switch {
		case !x.Has(l.Edge):
			ps.add(l.From, "the graph has no edge %s, which is lossy", l.Edge)
		case l.Drops != LossyNewest && l.Drops != LossyOldest:
			ps.add(l.From, "the edge %s drops %q: it can be newest or oldest", l.Edge, l.Drops)
		case keyed:
			ps.add(l.From, "the edge %s is lossy and has a key: it can have one of both", l.Edge)
		case from.Send == SendSplit:
			ps.add(l.From, "role %s has send: split, and the edge %s is lossy: it would get records that then go nowhere", l.From, l.Edge)
		case l.Port != PortErr && !safe[source{l.From, l.Port}]:
			ps.add(l.From, "the edge %s is lossy, and its records go nowhere else: all of them could be lost: take lossy away", l.Edge)
		}
		if name := needy[l.To]; name != "" {
			ps.add(name, "the edge %s is lossy and leads to role %s, which needs all records: take lossy away", l.Edge, name)
		}
	}
}
