package topology

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Limits of a graph. They keep it small enough for one entry of the log and for ComputeFor.
const (
	rolesMax     = 1000
	edgesMax     = 10_000
	depthMax     = 64 // roles on the longest path
	nameBytesMax = 64 // the name of a role, port, tag or pipeline
)

// Roles returns the names of the roles, in the order of their first appearance.
func (g Graph) Roles() []string {
	seen := make(map[string]bool)
	var roles []string
	for _, e := range g.Edges {
		for _, r := range [2]string{e.From, e.To} {
			if !seen[r] {
				seen[r] = true
				roles = append(roles, r)
			}
		}
	}
	return roles
}

// Starters returns the roles without an input, in the order of Roles.
func (g Graph) Starters() []string {
	targets := make(map[string]bool)
	for _, e := range g.Edges {
		targets[e.To] = true
	}
	return slices.DeleteFunc(g.Roles(), func(r string) bool { return targets[r] })
}

// Ends returns the roles without an output, in the order of Roles.
func (g Graph) Ends() []string {
	sources := make(map[string]bool)
	for _, e := range g.Edges {
		sources[e.From] = true
	}
	return slices.DeleteFunc(g.Roles(), func(r string) bool { return sources[r] })
}

// In returns the edges that lead to a role.
func (g Graph) In(role string) []Edge {
	return g.edges(func(e Edge) bool { return e.To == role })
}

// Out returns the edges that start at a role, at any of its ports.
func (g Graph) Out(role string) []Edge {
	return g.edges(func(e Edge) bool { return e.From == role })
}

func (g Graph) edges(keep func(Edge) bool) []Edge {
	var es []Edge
	for _, e := range g.Edges {
		if keep(e) {
			es = append(es, e)
		}
	}
	return es
}

// Source returns the role and port where an edge starts: "a" or "a.err".
func (e Edge) Source() string {
	if e.Port == "" {
		return e.From
	}
	return e.From + "." + e.Port
}

func (e Edge) String() string { return e.Source() + " -> " + e.To }

// String returns a text that Parse turns into the same graph. It joins edges to chains where their order allows it.
func (g Graph) String() string {
	var b strings.Builder
	for rest := g.Edges; len(rest) > 0; {
		to, n := fanOut(rest)
		fmt.Fprintf(&b, "%s -> %s", rest[0].Source(), strings.Join(to, ", "))
		rest = rest[n:]
		for len(to) > 0 {
			to, n = nextTargets(rest, to)
			if n > 0 {
				fmt.Fprintf(&b, " -> %s", strings.Join(to, ", "))
			}
			rest = rest[n:]
		}
		b.WriteByte('\n')
	}
	return strings.TrimSuffix(b.String(), "\n")
}

// fanOut returns the targets of the first edges in es that have the same source, and their number.
func fanOut(es []Edge) (to []string, n int) {
	for n < len(es) && es[n].Source() == es[0].Source() {
		to = append(to, es[n].To)
		n++
	}
	return to, n
}

// nextTargets returns targets such that es begins with an edge from each role in from to each of them, and the number of
// these edges. It returns nil if there are none.
func nextTargets(es []Edge, from []string) (to []string, n int) {
	if len(es) == 0 || es[0].Source() != from[0] {
		return nil, 0
	}
	to, _ = fanOut(es)
	for _, f := range from {
		for _, t := range to {
			if n == len(es) || es[n].Source() != f || es[n].To != t {
				return nil, 0
			}
			n++
		}
	}
	return to, n
}

// cycle returns the roles of a cycle, or nil. The first role is also the last.
func (g Graph) cycle(x *Index) []string {
	done := make(map[string]bool)
	var path []string // to the role that is visited
	var visit func(string) []string
	visit = func(role string) []string {
		if done[role] {
			return nil
		}
		if i := slices.Index(path, role); i >= 0 {
			return append(path[i:], role)
		}
		path = append(path, role)
		for _, e := range x.Out(role) {
			if c := visit(e.To); c != nil {
				return c
			}
		}
		path = path[:len(path)-1]
		done[role] = true
		return nil
	}
	for _, r := range g.Roles() {
		if c := visit(r); c != nil {
			return c
		}
	}
	return nil
}

// longestPath returns the roles of a longest path. The graph must have no cycle.
func (g Graph) longestPath(x *Index) []string {
	memo := make(map[string][]string) // by role: a longest path that starts there, in reverse order
	var from func(string) []string
	from = func(role string) []string {
		if p, ok := memo[role]; ok {
			return p
		}
		var best []string
		for _, e := range x.Out(role) {
			if p := from(e.To); len(p) > len(best) {
				best = p
			}
		}
		memo[role] = append(slices.Clone(best), role)
		return memo[role]
	}
	var best []string
	for _, r := range g.Starters() {
		if p := from(r); len(p) > len(best) {
			best = p
		}
	}
	slices.Reverse(best)
	return best
}

// Check returns an error if the graph has a cycle or exceeds a limit.
func (g Graph) Check() error {
	if n := len(g.Edges); n > edgesMax {
		return fmt.Errorf("the graph has %d edges, at most %d are allowed", n, edgesMax)
	}
	if n := len(g.Roles()); n > rolesMax {
		return fmt.Errorf("the graph has %d roles, at most %d are allowed", n, rolesMax)
	}
	x := Pipeline{Graph: g}.Index()
	if c := g.cycle(x); c != nil {
		return &cycleError{c}
	}
	if p := g.longestPath(x); len(p) > depthMax {
		return fmt.Errorf("the path from %s to %s is %d roles long, at most %d are allowed",
			p[0], p[len(p)-1], len(p), depthMax)
	}
	return nil
}

type cycleError struct{ roles []string } // as cycle returns them

func (e *cycleError) Error() string {
	return "the graph has a cycle: " + strings.Join(e.roles, " -> ") + ": take one of these edges away"
}

// CheckName returns an error if name cannot name a role, port, tag or pipeline.
func CheckName(name string) error {
	switch {
	case name == "":
		return errors.New("a name is empty")
	case len(name) > nameBytesMax:
		return fmt.Errorf("the name %.16q… is %d bytes long, at most %d are allowed", name, len(name), nameBytesMax)
	}
	for _, r := range name {
		if !isNameRune(r) {
			return fmt.Errorf("the name %q has %q in it: letters a-z and A-Z, digits, - and _ are allowed", name, r)
		}
	}
	if name[0] == '-' || name[len(name)-1] == '-' {
		return fmt.Errorf("the name %q begins or ends with a dash", name)
	}
	return nil
}

func isNameRune(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '_' || r == '-'
}
