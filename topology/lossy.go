package topology

import "slices"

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
func (p Pipeline) BehindLossy(role string) bool {
	return slices.ContainsFunc(p.Lossy, func(l EdgeLossy) bool { return slices.Contains(p.Graph.reach(l.To), role) })
}

// reach returns a role and all roles behind it.
func (g Graph) reach(role string) []string {
	roles := []string{role}
	for i := 0; i < len(roles); i++ {
		for _, e := range g.Out(roles[i]) {
			if !slices.Contains(roles, e.To) {
				roles = append(roles, e.To)
			}
		}
	}
	return roles
}

// checkLossy checks that nothing behind a lossy edge needs all records, and that they also go elsewhere.
func (p Pipeline) checkLossy(ps *Problems) {
	for _, l := range p.Lossy {
		from, _ := p.Role(l.From)
		keyed := slices.ContainsFunc(p.Keys, func(k EdgeKey) bool { return k.Edge == l.Edge })
		safe := func(e Edge) bool { return e.From == l.From && e.Port == l.Port && p.LossyOf(e) == "" }
		switch {
		case !slices.Contains(p.Graph.Edges, l.Edge):
			ps.add(l.From, "the graph has no edge %s, which is lossy", l.Edge)
		case l.Drops != LossyNewest && l.Drops != LossyOldest:
			ps.add(l.From, "the edge %s drops %q: it can be newest or oldest", l.Edge, l.Drops)
		case keyed:
			ps.add(l.From, "the edge %s is lossy and has a key: it can have one of both", l.Edge)
		case from.Send == SendSplit:
			ps.add(l.From, "role %s has send: split, and the edge %s is lossy: it would get records that then go nowhere", l.From, l.Edge)
		case l.Port != PortErr && !slices.ContainsFunc(p.Graph.Edges, safe):
			ps.add(l.From, "the edge %s is lossy, and its records go nowhere else: all of them could be lost: take lossy away", l.Edge)
		}
		for _, name := range p.Graph.reach(l.To) {
			if r, _ := p.Role(name); r.Gather != "" || r.Kind == KindWhole || r.Kind == KindMerge {
				ps.add(name, "the edge %s is lossy and leads to role %s, which needs all records: take lossy away", l.Edge, name)
			}
		}
	}
}
