package topology_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/topology"
)

// Each case in testdata has a line "NAME KIND" for each role, followed by edges such as "a -> b". A role's line may
// also have its assembly mode ("parts" or "order") and "split". The expected output lists the sequence path
// settings of the edges.
func TestSequencePaths(t *testing.T) {
	runGoldenCases(t, "trails.txt", func(input string) string {
		p := topology.Pipeline{Name: "p"}
		var graph string
		for line := range strings.Lines(input) {
			if f := strings.Fields(line); f[0] == "#" {
				continue
			} else if f[0] == "key" {
				p.Keys = append(p.Keys, topology.EdgeKey{Edge: topology.Edge{From: f[1], To: f[2]}, Key: topology.Key{Kind: topology.KeyLine}})
			} else if strings.Contains(line, "->") {
				graph += line
			} else {
				r := topology.Role{Name: f[0], Kind: topology.Kind(f[1])}
				for _, word := range f[2:] {
					if word == "split" {
						r.Send = topology.SendSplit
					} else {
						r.Assembly = topology.Assembly(word)
					}
				}
				p.Roles = append(p.Roles, r)
			}
		}
		p.Graph, _ = topology.Parse(graph)
		if err := p.Validate(); err != nil {
			return err.Error()
		}
		var b strings.Builder
		for _, role := range p.Graph.Roles() {
			trails := p.SequencePaths(role)
			for _, e := range p.Graph.Out(role) {
				if trail, ok := trails[e]; ok {
					fmt.Fprintf(&b, "%s: way %d", e, trail.ForkPath)
					if trail.For != "" {
						b.WriteString(", inside")
					}
					if trail.Fork {
						b.WriteString(", fork")
					}
					b.WriteByte('\n')
				}
			}
		}
		return b.String()
	})
}

// On every path, a record's stack of open forks has an entry for each merge still to come, and the tap for an
// ordered role. An edge with SequencePath.Fork pushes an entry, and a merge pops one.
func TestSequencePathsMatchAssemblers(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		p := genAssemblingPipeline(t)
		for range 20 { // few pipelines are valid
			if p.Validate() == nil {
				break
			}
			p = genAssemblingPipeline(t)
		}
		if p.Validate() != nil {
			return
		}
		var walk func(role string, forks []string)
		walk = func(role string, forks []string) {
			r, _ := p.Role(role)
			switch {
			case r.Assembly == topology.AssemblyParts:
				if want := referenceFork(p, role); len(forks) == 0 || forks[len(forks)-1] != want {
					t.Fatalf("%s: merge %s gets a part of %q, and its fork is %s", p.Graph, role, forks, want)
				}
				forks = forks[:len(forks)-1]
			case r.Assembly == topology.AssemblyOrder && (len(forks) != 1 || len(p.Graph.In(forks[0])) > 0):
				t.Fatalf("%s: role %s keeps the order of %q", p.Graph, role, forks)
			}
			if r.Kind == topology.KindTap {
				forks = []string{role}
			}
			trails := p.SequencePaths(role)
			for _, e := range p.Graph.Out(role) {
				next := slices.Clone(forks)
				if trail := trails[e]; trail.For == "" {
					next = nil
				} else if len(next) == 0 {
					t.Fatalf("%s: %s is inside, but its records have no fork", p.Graph, e)
				}
				if trails[e].Fork {
					next = append(next, role)
				}
				for _, o := range p.Graph.Out(role) {
					if mine, other := waitingAssemblers(p, e), waitingAssemblers(p, o); trails[e].ForkPath == trails[o].ForkPath && !slices.Equal(mine, other) {
						t.Fatalf("%s: %s leads to %q, and %s, of the same way, to %q", p.Graph, e, mine, o, other)
					}
				}
				walk(e.To, next)
			}
		}
		for _, role := range p.Graph.Roots() {
			walk(role, nil)
		}
	})
}

// genAssemblingPipeline generates a small pipeline in which some roles are merges or ordered roles.
func genAssemblingPipeline(t *rapid.T) topology.Pipeline {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "tap", Kind: topology.KindTap}}}
	modes := rapid.SampledFrom([]topology.Assembly{"", "", topology.AssemblyParts, topology.AssemblyParts, topology.AssemblyOrder})
	for i := range rapid.IntRange(3, 8).Draw(t, "roles") {
		r := topology.Role{Name: fmt.Sprintf("x%d", i), Kind: topology.KindGo}
		first := rapid.IntRange(0, i).Draw(t, "from")
		for j, from := range p.Roles {
			if j == first || rapid.IntRange(0, 3).Draw(t, "also") == 0 {
				p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: from.Name, To: r.Name})
			}
		}
		if len(p.Graph.In(r.Name)) > 1 || i%2 == 0 {
			r.Assembly = modes.Draw(t, "gather")
		}
		p.Roles = append(p.Roles, r)
	}
	if rapid.Bool().Draw(t, "second tap") {
		p.Roles = append(p.Roles, topology.Role{Name: "y", Kind: topology.KindTap})
		p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: "y", To: rapid.SampledFrom(p.Roles[1:len(p.Roles)-1]).Draw(t, "to").Name})
	}
	return p
}

// waitingAssemblers returns the assembling roles that wait for the descendants of a record on edge e.
func waitingAssemblers(p topology.Pipeline, e topology.Edge) (roles []string) {
	for _, r := range p.Roles {
		inScope := r.Assembly == topology.AssemblyOrder || r.Assembly == topology.AssemblyParts && !isReachableWithout(p, e.From, referenceFork(p, r.Name))
		if inScope && hasPath(p, e.To, r.Name) {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

func hasPath(p topology.Pipeline, from, to string) bool {
	return from == to || slices.ContainsFunc(p.Graph.Out(from), func(e topology.Edge) bool { return hasPath(p, e.To, to) })
}

// referenceFork finds the fork of a merge by brute force: the last role that lies on every path from a tap to the
// merge.
func referenceFork(p topology.Pipeline, merge string) (fork string) {
	for _, r := range p.Roles { // in topological order, except for the second tap, which is never a fork
		if r.Name != merge && !isReachableWithout(p, merge, r.Name) && isReachableWithout(p, r.Name, merge) {
			fork = r.Name
		}
	}
	return fork
}

// isReachableWithout reports whether some path from a tap to role avoids the role named without.
func isReachableWithout(p topology.Pipeline, role, without string) bool {
	return role != without && (len(p.Graph.In(role)) == 0 || slices.ContainsFunc(p.Graph.In(role), func(e topology.Edge) bool {
		return isReachableWithout(p, e.From, without)
	}))
}
