package topology

import (
	"cmp"
	"slices"
)

// A lossy edge applies no backpressure. When the downstream nodes cannot accept more records, the edge drops
// records instead of blocking the role that sends them.

// Lossy is the drop policy of an edge: it selects which record to drop when no downstream node has capacity. The
// empty string means that the edge is not lossy.
type Lossy string

// The drop policies.
const (
	LossyNewest Lossy = "newest" // drop the incoming record
	LossyOldest Lossy = "oldest" // queue some records, and drop the one that has waited longest
)

// EdgeLossy marks an edge as lossy and gives its drop policy.
type EdgeLossy struct {
	Edge
	DropPolicy Lossy `json:"drops"` // the drop policy
}

// LossyOf returns the drop policy of an edge, or "" if the edge is not lossy.
func (p Pipeline) LossyOf(e Edge) Lossy {
	i := slices.IndexFunc(p.Lossy, func(l EdgeLossy) bool { return l.Edge == e })
	if i < 0 {
		return ""
	}
	return p.Lossy[i].DropPolicy
}

// AfterLossy reports whether a role is downstream of a lossy edge, directly or through other roles.
func (p Pipeline) AfterLossy(role string) bool { return p.LossyRoles()[role] }

// LossyRoles returns the set of all roles that are downstream of a lossy edge.
func (p Pipeline) LossyRoles() map[string]bool {
	if len(p.Lossy) == 0 {
		return nil
	}
	var targets []string
	for _, l := range p.Lossy {
		targets = append(targets, l.To)
	}
	roles := p.Index().Downstream(nil, targets...) // nil: the search does not stop at any role
	for _, role := range targets {
		roles[role] = true
	}
	return roles
}

// validateLossy checks that no role downstream of a lossy edge requires complete input. It also checks that each port
// with a lossy edge has a lossless edge too, so that its records cannot all be lost. The port for a program's stderr
// (PortErr) is exempt from the second rule.
func (p Pipeline) validateLossy(problems *Problems, index *Index) {
	if len(p.Lossy) == 0 {
		return
	}
	hasLosslessEdge := make(map[outputPort]bool)
	for _, e := range p.Graph.Edges {
		if index.LossyOf(e) == "" {
			hasLosslessEdge[outputPort{e.From, e.Port}] = true
		}
	}
	// Whole-input roles and assembling roles require complete input. An assembling role is a merge, or any role whose field
	// Assembly says how it assembles its input. completeInputRole maps each of these roles to itself, and each role upstream of
	// one to the name of that role.
	completeInputRole := make(map[string]string)
	for _, r := range p.Roles {
		if r.Assembly != "" || r.Kind == KindWhole || r.Kind == KindMerge {
			completeInputRole[r.Name] = r.Name
			// Mark the upstream roles too. The search stops at roles that are already marked.
			for role := range index.Upstream(func(role string) bool { return completeInputRole[role] != "" }, r.Name) {
				completeInputRole[role] = cmp.Or(completeInputRole[role], r.Name)
			}
		}
	}
	for _, l := range p.Lossy {
		from, _ := p.Role(l.From)
		_, keyed := index.routingKeys[l.Edge]
		switch {
		case !index.Has(l.Edge):
			problems.add(l.From, "the graph has no edge %s, which is lossy", l.Edge)
		case l.DropPolicy != LossyNewest && l.DropPolicy != LossyOldest:
			problems.add(l.From, "the edge %s drops %q: it must be newest or oldest", l.Edge, l.DropPolicy)
		case keyed:
			problems.add(l.From, "the edge %s is lossy and has a key: remove one of them", l.Edge)
		case from.Send == SendSplit: // With "send: split", each record takes only one of the role's edges, so a dropped record reaches no role.
			problems.add(l.From, "role %s has send: split, and the edge %s is lossy: it would get records that then go nowhere", l.From, l.Edge)
		case l.Port != PortErr && !hasLosslessEdge[outputPort{l.From, l.Port}]:
			problems.add(l.From, "the edge %s is lossy, and its records go nowhere else: all of them could be lost: remove lossy", l.Edge)
		}
		if name := completeInputRole[l.To]; name != "" {
			problems.add(name, "the edge %s is lossy and leads to role %s, which needs all records: remove lossy", l.Edge, name)
		}
	}
}
