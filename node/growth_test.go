package node

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/consensus"
	"weir/internal/tier"
	"weir/node/spec"
	"weir/topology"
)

// numbers joins a text for 0 to n-1, with the number for # and the next one for @.
func numbers(n int, text, sep string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = strings.NewReplacer("#", fmt.Sprint(i), "@", fmt.Sprint(i+1)).Replace(text)
	}
	return strings.Join(parts, sep)
}

// grownFile is a pipeline file with the roles in and out. Each role of the graph that roles does not have runs cat, or merges if its
// name begins with m.
func grownFile(graph, roles, rest string) []byte {
	g, _ := topology.Parse(graph) // spec.Parse says what is wrong
	var text strings.Builder
	fmt.Fprintf(&text, "pipeline: p\ngraph: %s\nroles:\n  in: {tap: stdin}\n  out: {sink: discard}\n%s", graph, roles)
	for _, name := range g.Roles() {
		switch {
		case name == "in" || name == "out" || strings.Contains(roles, " "+name+":"):
		case name[0] == 'm':
			fmt.Fprintf(&text, "  %s: {merge: object}\n", name)
		default:
			fmt.Fprintf(&text, "  %s: {exec: [/bin/cat]}\n", name)
		}
	}
	return []byte(text.String() + rest)
}

func grid(n int) string { return numbers(n/100, "a#", ", ") + " -> " + numbers(100, "b#", ", ") }

// dimensions are the ways in which a file grows, each with a size near its limit.
var dimensions = map[string]struct {
	size int
	file func(n int) []byte
}{
	"chain": {60, func(n int) []byte { return grownFile("in -> "+numbers(n, "a#", " -> ")+" -> out", "", "") }},
	"fan":   {990, func(n int) []byte { return grownFile("in -> "+numbers(n, "a#", ", ")+" -> out", "", "") }},
	"forks": {30, func(n int) []byte { return grownFile("in -> "+numbers(n, "a#, b# -> m#", " -> ")+" -> out", "", "") }},
	"nested": {30, func(n int) []byte {
		return grownFile(fmt.Sprintf("in -> f0; m0 -> out; f%d -> m%[1]d; ", n-1)+numbers(n-1, "f# -> f@; m@ -> m#; ", "")+numbers(n, "f# -> a# -> m#", "; "), "", "")
	}},
	"branches": {30, func(n int) []byte {
		return grownFile("in -> "+numbers(n, strings.ReplaceAll(numbers(30, "a#_%", ", "), "%", "#")+" -> m#", " -> ")+" -> out", "", "")
	}},
	"edges": {9000, func(n int) []byte { return grownFile("in -> "+grid(n)+" -> out", "", "") }},
	"keys": {9000, func(n int) []byte {
		return grownFile("in -> "+grid(n)+" -> out", "", "edges:\n  "+grid(n)+": {by: record}\n")
	}},
	"lossy": {990, func(n int) []byte {
		return grownFile("in -> out; in -> "+numbers(n, "a#", ", ")+" -> out", "", "edges:\n  in -> "+numbers(n, "a#", ", ")+": {lossy: newest}\n")
	}},
	"taps": {490, func(n int) []byte {
		return grownFile("in, "+numbers(n, "t#", ", ")+" -> a -> out, "+numbers(n, "s#", ", "), numbers(n, "  t#: {tap: stdin}\n  s#: {sink: discard}\n", ""), "")
	}},
	"variables": {10_000, func(n int) []byte {
		return grownFile("in -> a, b -> out", "  a: {exec: [/bin/cat, "+numbers(n, "'${PATH}'", ", ")+"]}\n  b: {http: 'http://h/"+numbers(n, "${PWD}", "/")+"'}\n", "")
	}},
	"script": {200_000, func(n int) []byte {
		return grownFile("in -> a -> out", "  a: {sh: '"+strings.Repeat("cat -u | ", n/9)+"cat'}\n", "")
	}},
	"nodes": {4000, func(int) []byte { return grownFile("in -> a -> b -> out", "", "") }},
}

// grow takes a file through all that reads it, and tells done the name of each step.
func grow(t testing.TB, dimension string, n int, done func(step string)) {
	text := dimensions[dimension].file(n)
	done("")
	f, err := spec.Parse("/p.yaml", text, nil)
	if err != nil {
		t.Fatal(err)
	}
	f.Lint()
	done("lint")
	p := f.Pipeline
	if g := p.Graph; g.ASCII() == "" || g.SVG("p") == "" || g.Dot(nil) == "" || g.Mermaid(nil) == "" {
		t.Error("a drawing is empty")
	}
	done("graph")
	if err := p.Validate(); err != nil {
		t.Error(err)
	}
	done("validate")
	p.AllTrails()
	done("trails")
	roster := []topology.Node{{ID: "n", Roles: p.Graph.Roles()}}
	for i := 1; dimension == "nodes" && i < n; i++ {
		roster = append(roster, topology.Node{ID: topology.NodeID(fmt.Sprint("n", i)), Roles: []string{"a", "b"}})
	}
	if links := topology.ComputeFor([]topology.Pipeline{p}, roster, "n").Links; len(links) < len(p.Graph.Edges)-1 {
		t.Errorf("%d links for %d edges", len(links), len(p.Graph.Edges))
	}
	done("layout")
	old := consensus.Pipeline{Pipeline: p, Failed: &consensus.Failure{}}
	if _, err := (&consensus.State{Roster: roster, Pipelines: []consensus.Pipeline{old}}).Revise(p); err != nil {
		t.Error(err)
	}
	done("revise")
	for name := range f.Roles {
		if _, err := Assemble(f, name, AssembleOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	done("assemble")
}

// These graphs have 2^30 paths and more, so a walk along each path would not end.
func TestGraphsWithManyPathsEnd(t *testing.T) {
	tier.Slow(t)
	for _, name := range []string{"forks", "nested", "branches"} {
		grow(t, name, dimensions[name].size, func(string) {})
	}
}

// BenchmarkGrowth reports the CPU time of each step, for each dimension near its limit and at a tenth of that.
func BenchmarkGrowth(b *testing.B) {
	for _, name := range slices.Sorted(maps.Keys(dimensions)) {
		for _, n := range []int{dimensions[name].size / 10, dimensions[name].size} {
			b.Run(fmt.Sprintf("%s=%d", name, n), func(b *testing.B) {
				took, last := make(map[string]time.Duration), time.Duration(0)
				for b.Loop() {
					grow(b, name, n, func(step string) {
						var u syscall.Rusage
						_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // its arguments are right
						now := time.Duration(u.Utime.Nano() + u.Stime.Nano())
						took[step], last = took[step]+now-last, now
					})
				}
				delete(took, "")
				for step, t := range took {
					b.ReportMetric(t.Seconds()*1000/float64(b.N), step+"-ms")
				}
			})
		}
	}
}
