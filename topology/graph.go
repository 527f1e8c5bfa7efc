package topology

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Limits of a graph. They keep it small enough to fit into one Raft log entry, and keep computing its links cheap.
const (
	maxRoles     = 1000
	maxEdges     = 10_000
	maxDepth     = 64 // roles on the longest path
	maxNameBytes = 64 // length of the name of a role, port, tag or pipeline
)

// Roles returns the names of the graph's roles (its vertices), in the order in which they first appear in Edges.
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

// Roots returns the roles without inbound edges, in the order of Roles.
func (g Graph) Roots() []string {
	hasInput := make(map[string]bool)
	for _, e := range g.Edges {
		hasInput[e.To] = true
	}
	return slices.DeleteFunc(g.Roles(), func(r string) bool { return hasInput[r] })
}

// Leaves returns the roles without outbound edges, in the order of Roles.
func (g Graph) Leaves() []string {
	hasOutput := make(map[string]bool)
	for _, e := range g.Edges {
		hasOutput[e.From] = true
	}
	return slices.DeleteFunc(g.Roles(), func(r string) bool { return hasOutput[r] })
}

// In returns the inbound edges of a role.
func (g Graph) In(role string) []Edge {
	return g.filterEdges(func(e Edge) bool { return e.To == role })
}

// Out returns the outbound edges of a role, from all of its ports (named outputs).
func (g Graph) Out(role string) []Edge {
	return g.filterEdges(func(e Edge) bool { return e.From == role })
}

func (g Graph) filterEdges(keep func(Edge) bool) []Edge {
	var edges []Edge
	for _, e := range g.Edges {
		if keep(e) {
			edges = append(edges, e)
		}
	}
	return edges
}

// Source returns the role and port at which the edge starts, such as "a" or "a.err".
func (e Edge) Source() string {
	if e.Port == "" {
		return e.From
	}
	return e.From + "." + e.Port
}

func (e Edge) String() string { return e.Source() + " -> " + e.To }

// String returns a text form that Parse turns back into the same graph. It combines edges into chains, such as
// "a -> b, c -> d", where that preserves their order.
func (g Graph) String() string {
	var b strings.Builder
	for rest := g.Edges; len(rest) > 0; {
		targets, n := leadingFanOut(rest)
		fmt.Fprintf(&b, "%s -> %s", rest[0].Source(), strings.Join(targets, ", "))
		rest = rest[n:]
		for len(targets) > 0 {
			targets, n = continueChain(rest, targets)
			if n > 0 {
				fmt.Fprintf(&b, " -> %s", strings.Join(targets, ", "))
			}
			rest = rest[n:]
		}
		b.WriteByte('\n')
	}
	return strings.TrimSuffix(b.String(), "\n")
}

// leadingFanOut returns the targets of the leading run of edges that share one source, and the length of that run.
func leadingFanOut(edges []Edge) (targets []string, n int) {
	for n < len(edges) && edges[n].Source() == edges[0].Source() {
		targets = append(targets, edges[n].To)
		n++
	}
	return targets, n
}

// continueChain tries to extend a chain such as "a -> b, c" to "a -> b, c -> d". chainEnd lists the roles after the
// chain's last arrow, here b and c. The chain can be extended if edges begins with an edge from each of these roles to
// each of the same targets. continueChain returns those targets and the number n of those edges, or else nil.
func continueChain(edges []Edge, chainEnd []string) (targets []string, n int) {
	if len(edges) == 0 || edges[0].Source() != chainEnd[0] {
		return nil, 0
	}
	targets, _ = leadingFanOut(edges)
	for _, from := range chainEnd {
		for _, to := range targets {
			if n == len(edges) || edges[n].Source() != from || edges[n].To != to {
				return nil, 0
			}
			n++
		}
	}
	return targets, n
}

// findCycle returns the roles along a cycle, or nil if the graph is acyclic. The first role is repeated at the end.
func (g Graph) findCycle(index *Index) []string {
	done := make(map[string]bool)
	var path []string // the depth-first search stack
	var visit func(string) []string
	visit = func(role string) []string {
		if done[role] {
			return nil
		}
		if i := slices.Index(path, role); i >= 0 {
			return append(path[i:], role)
		}
		path = append(path, role)
		for _, e := range index.Out(role) {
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

// longestPath returns the roles along a longest path. The graph must be acyclic.
func (g Graph) longestPath(index *Index) []string {
	memo := make(map[string][]string) // for each role, a longest path that starts there, in reverse order
	var longestFrom func(string) []string
	longestFrom = func(role string) []string {
		if p, ok := memo[role]; ok {
			return p
		}
		var best []string
		for _, e := range index.Out(role) {
			if p := longestFrom(e.To); len(p) > len(best) {
				best = p
			}
		}
		memo[role] = append(slices.Clone(best), role)
		return memo[role]
	}
	var best []string
	for _, r := range g.Roots() {
		if p := longestFrom(r); len(p) > len(best) {
			best = p
		}
	}
	slices.Reverse(best)
	return best
}

// Check returns an error if the graph has a cycle or exceeds a limit.
func (g Graph) Check() error {
	if n := len(g.Edges); n > maxEdges {
		return fmt.Errorf("the graph has %d edges, at most %d are allowed", n, maxEdges)
	}
	if n := len(g.Roles()); n > maxRoles {
		return fmt.Errorf("the graph has %d roles, at most %d are allowed", n, maxRoles)
	}
	index := Pipeline{Graph: g}.Index() // for fast lookups of a role's edges
	if c := g.findCycle(index); c != nil {
		return &cycleError{c}
	}
	if p := g.longestPath(index); len(p) > maxDepth {
		return fmt.Errorf("the path from %s to %s is %d roles long, at most %d are allowed",
			p[0], p[len(p)-1], len(p), maxDepth)
	}
	return nil
}

// cycleError reports a cycle. Its roles have the form that findCycle returns.
type cycleError struct{ roles []string }

func (e *cycleError) Error() string {
	return "the graph has a cycle: " + strings.Join(e.roles, " -> ") + ": remove one of these edges"
}

// CheckName returns an error if name is not a valid name for a role, port, tag or pipeline.
func CheckName(name string) error {
	switch {
	case name == "":
		return errors.New("a name is empty")
	case len(name) > maxNameBytes:
		return fmt.Errorf("the name %.16q… is %d bytes long, at most %d are allowed", name, len(name), maxNameBytes)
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
