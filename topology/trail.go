package topology

import (
	"cmp"
	"slices"
	"strings"
)

// Roles that gather, and the edges that lead to them. A record that splits up on its way to such a role has a trail there. The trail
// says where the record comes among all that became of its root or fork. So the role knows when it has all.

// Gather says which records a role waits for.
type Gather string

// The ways to gather.
const (
	GatherParts Gather = "parts" // the parts of a fork, to merge them
	GatherOrder Gather = "order" // all records before, in the order of their tap
)

// Trail says what the records of an edge have for the gathering roles ahead. The zero value: there is none, or all of them are on the
// other side of a fork that is still to come.
type Trail struct {
	// Way counts from 1. The edges of a role that lead to a common gathering role are one way.
	Way int `json:"way"`
	// For names the gathering roles ahead that wait for what the role makes of its records, with blanks between them. The role is between
	// each of them and its fork, or its tap. Unlike Way, it does not depend on the order of the edges.
	For string `json:"for,omitempty"`
	// Fork says that each record which leaves by this way is a fork: its copies are merged.
	Fork bool `json:"fork,omitempty"`
}

// Trails returns the trails of the edges that start at a role. An edge without a trail is not there.
func (p Pipeline) Trails(role string) map[Edge]Trail {
	trails := make(map[Edge]Trail)
	if p.gathers() {
		x := p.Index()
		addTrails(trails, role, x.Out(role), p.gatherers(x))
	}
	return trails
}

// AllTrails returns the Trails of all roles. It costs little more than those of one.
func (p Pipeline) AllTrails() map[Edge]Trail {
	trails, x := make(map[Edge]Trail), p.Index()
	gatherers := p.gatherers(x)
	for role, edges := range x.out {
		addTrails(trails, role, edges, gatherers)
	}
	return trails
}

// addTrails adds the trails of the edges that start at a role.
func addTrails(trails map[Edge]Trail, role string, edges []Edge, gatherers []gatherer) {
	ways := make(map[string]int) // by the first gathering role ahead: checkWays has the edges of a way lead to the same ones
	for _, e := range edges {
		var t Trail
		for _, g := range gatherers {
			if !g.gets(e) {
				continue
			}
			if t.Way == 0 {
				if ways[g.Name] == 0 {
					ways[g.Name] = len(ways) + 1
				}
				t.Way = ways[g.Name]
			}
			if g.fork == role {
				t.Fork = true
			} else {
				t.For = strings.TrimSpace(t.For + " " + g.Name)
			}
		}
		if t.Way > 0 {
			trails[e] = t
		}
	}
}

// gatherer is a role that gathers, and where its records come from.
type gatherer struct {
	Role
	fork   string          // the last role that all records pass on their way to a merge; "" = there is none
	before map[string]Kind // the roles on the paths from the fork to a merge, or from the taps to any other role; fork and taps too
}

// gets reports whether records of an edge come to the role, or what becomes of them before they end.
func (g gatherer) gets(e Edge) bool {
	if _, from := g.before[e.From]; !from {
		return false
	}
	to, between := g.before[e.To]
	return e.To == g.Name || between && !to.Ends()
}

// gathers reports whether any role gathers.
func (p Pipeline) gathers() bool {
	return slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Gather != "" })
}

// gatherers returns the roles that gather. The graph must have no cycle.
func (p Pipeline) gatherers(x *Index) (gs []gatherer) {
	if !p.gathers() {
		return nil
	}
	column := columnsOf(p.Graph, x)
	last := p.Graph.Roles() // each role comes after all that it leads to
	slices.SortStableFunc(last, func(a, b string) int { return cmp.Compare(column[b], column[a]) })
	for _, r := range p.Roles {
		if r.Gather == "" {
			continue
		}
		g := gatherer{Role: r, before: make(map[string]Kind)}
		open := 0 // roles found whose inputs were not followed yet. A tap stays open, so a fork is behind all taps.
		back := func(role string) {
			for _, e := range x.In(role) {
				if _, seen := g.before[e.From]; !seen {
					g.before[e.From] = x.kinds[e.From]
					open++
				}
			}
		}
		back(r.Name)
		for _, role := range last {
			if _, found := g.before[role]; !found {
				continue
			}
			if open == 1 && r.Gather == GatherParts {
				g.fork = role
				break
			}
			if !x.kinds[role].Reads() {
				open--
				back(role)
			}
		}
		gs = append(gs, g)
	}
	return gs
}

// Limits of what gathers.
const (
	gatherersMax = 31 // roles of a pipeline: a trail has five bits to count forks within each other
	branchesMax  = 64 // of a fork: a copy for each may pin a batch of 128 KiB
)

// checkGather checks that each role which gathers gets all that it waits for. The rest of the pipeline must be valid.
func (p Pipeline) checkGather(ps *Problems, x *Index) {
	gatherers := p.gatherers(x)
	if n := len(gatherers); n > gatherersMax {
		ps.add("", "%d roles merge or keep an order, at most %d are allowed", n, gatherersMax)
		return
	}
	for _, g := range gatherers {
		switch {
		case g.Gather != GatherParts && g.Gather != GatherOrder:
			ps.add(g.Name, "role %s gathers %q: it can be parts or order", g.Name, g.Gather)
		case g.Kind == KindTap || g.Kind.Ends() && g.Gather == GatherParts:
			ps.add(g.Name, "role %s is a %s and gathers %s: it cannot", g.Name, g.Kind, g.Gather)
		case g.Gather == GatherParts:
			p.checkFork(ps, g)
		}
		for _, k := range p.Keys {
			if k.To == g.Name {
				ps.add(g.Name, "the edge %s has a key, but what role %s waits for comes to one node anyway: take the key away", k.Edge, g.Name)
			}
		}
		for _, inner := range gatherers {
			if _, found := g.before[inner.Name]; found && g.Gather == GatherParts && inner.Gather == GatherOrder && inner.Name != g.fork {
				ps.add(inner.Name, "role %s keeps an order between %s and %s, where records split up and are merged: "+
					"let a role behind %s keep the order", inner.Name, g.fork, g.Name, g.Name)
			}
		}
	}
	if len(*ps) == 0 {
		p.checkWays(ps, x, gatherers)
		p.checkNested(ps, x, gatherers)
		p.checkSplits(ps, x, gatherers)
	}
}

// checkFork checks that the copies of a record meet at a merge.
func (p Pipeline) checkFork(ps *Problems, g gatherer) {
	var branches []Edge
	for _, e := range p.Graph.Out(g.fork) {
		if g.gets(e) {
			branches = append(branches, e)
		}
	}
	fork, _ := p.Role(g.fork)
	whole := slices.IndexFunc(p.Roles, func(r Role) bool { return g.before[r.Name] == KindWhole })
	switch {
	case g.fork == "" && whole >= 0:
		ps.add(g.Name, "merge %s has no fork: role %s has mode: whole, so its lines belong to no record before it; put it before the fork",
			g.Name, p.Roles[whole].Name)
	case g.fork == "":
		ps.add(g.Name, "merge %s has no fork: its records come from several taps, and no role gets them all; "+
			"let the taps lead to one role, and that role to the branches", g.Name)
	case len(branches) == 1:
		ps.add(g.Name, "merge %s has no fork: only %s leads to it; let one role send to several, and let these lead to %s",
			g.Name, branches[0].Source(), g.Name)
	case len(branches) > branchesMax:
		ps.add(g.Name, "merge %s has %d branches from %s, at most %d are allowed: fork and merge in two stages",
			g.Name, len(branches), g.fork, branchesMax)
	case fork.Send == SendSplit:
		ps.add(g.fork, "role %s has send: split, so merge %s never gets two parts of a record: take send: split away", g.fork, g.Name)
	}
	for _, e := range branches {
		if e.Port != branches[0].Port {
			ps.add(g.fork, "%s and %s lead to merge %s, but no record leaves by both: let one of them lead to all branches",
				branches[0].Source(), e.Source(), g.Name)
			return
		}
	}
}

// checkWays checks that all edges of a way lead to the same gathering roles. What leaves by a way is counted together, so a role
// would wait for ever for a record that went past it.
func (p Pipeline) checkWays(ps *Problems, x *Index, gatherers []gatherer) {
	for _, role := range p.Graph.Roles() {
		edges := x.Out(role)
		for _, g := range gatherers {
			got := slices.DeleteFunc(slices.Clone(edges), func(e Edge) bool { return !g.gets(e) })
			if len(got) < 2 {
				continue
			}
			for _, h := range gatherers {
				checkWay(ps, role, got, g, h)
			}
		}
	}
}

// checkWay checks that all or none of the edges from a role to g lead to h too.
func checkWay(ps *Problems, role string, edges []Edge, g, h gatherer) {
	both := slices.IndexFunc(edges, h.gets)
	past := slices.IndexFunc(edges, func(e Edge) bool { return !h.gets(e) })
	switch {
	case both < 0 || past < 0:
	case h.fork == role:
		ps.add(role, "%s leads to %s, but %s leads past it to %s: put one role between %s and the branches of %s",
			edges[both], h.Name, edges[past], g.Name, role, h.Name)
	default:
		ps.add(role, "%s leads to %s, but %s leads past it to %s: let both edges lead to %s", edges[both], h.Name, edges[past], g.Name, h.Name)
	}
}

// checkNested checks that a role gets no branches of a fork that is behind its own: another merge must come first.
func (p Pipeline) checkNested(ps *Problems, x *Index, gatherers []gatherer) {
	forks := make(map[string]string) // by merge
	for _, g := range gatherers {
		forks[g.Name] = g.fork
	}
	for _, g := range gatherers {
		for _, h := range gatherers {
			if h.fork == "" || !g.between(h.fork) {
				continue
			}
			roles, found := []string{h.fork}, make(map[string]bool)
			for i := 0; i < len(roles) && !found[g.Name]; i++ {
				for _, e := range x.Out(roles[i]) {
					if !found[e.To] && g.gets(e) && (i > 0 || h.gets(e)) && forks[e.To] != h.fork {
						roles, found[e.To] = append(roles, e.To), true
					}
				}
			}
			switch {
			case !found[g.Name]:
			case g.Gather == GatherOrder:
				ps.add(h.fork, "role %s keeps an order, and the branches from %s to merge %s lead to it past the merge: "+
					"take the order away, or let only %[3]s lead to %[1]s", g.Name, h.fork, h.Name)
			default:
				ps.add(h.fork, "the branches from %s to merge %s also lead past it to %s: let only %s lead to %s",
					h.fork, h.Name, g.Name, h.Name, g.Name)
			}
		}
	}
}

// checkSplits checks that a role which gathers gets all records of a role with send: split, or none, whichever edge they take. An edge
// to the gathering role itself has a key, so it cannot share records with another edge.
func (p Pipeline) checkSplits(ps *Problems, x *Index, gatherers []gatherer) {
	for _, g := range gatherers {
		for _, r := range p.Roles {
			if r.Send != SendSplit {
				continue
			}
			edges, got, direct := make(map[string]int), make(map[string]int), make(map[string]bool) // by port
			for _, e := range x.Out(r.Name) {
				edges[e.Port]++
				if g.gets(e) {
					got[e.Port]++
					direct[e.Port] = direct[e.Port] || e.To == g.Name
				}
			}
			for port, n := range got {
				if edges[port] > 1 && (direct[port] || n < edges[port]) {
					ps.add(r.Name, "role %s has send: split, and %s waits for all its records: let each of its edges lead to a role before %s",
						r.Name, g.Name, g.Name)
					return
				}
			}
		}
	}
}

// ForkOf returns the role whose copies a role merges; "" where it merges none.
func (p Pipeline) ForkOf(role string) string {
	for _, g := range p.gatherers(p.Index()) {
		if g.Name == role {
			return g.fork
		}
	}
	return ""
}

// MergeOf returns the merge that a role is, or to which it brings a part of a record; "" = none.
func (p Pipeline) MergeOf(role string) string { return append(p.MergesOf(role), "")[0] }

// MergesOf returns all such merges.
func (p Pipeline) MergesOf(role string) (merges []string) {
	for _, g := range p.gatherers(p.Index()) {
		if g.Gather == GatherParts && (g.Name == role || g.between(role)) {
			merges = append(merges, g.Name)
		}
	}
	return merges
}

// between reports whether a role is between the fork, or the taps, and the role that gathers.
func (g gatherer) between(role string) bool {
	_, before := g.before[role]
	return before && role != g.fork
}
