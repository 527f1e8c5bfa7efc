package node

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/topology"
)

// joinNumbered joins n copies of text with sep. In copy i, "#" is replaced by i and "@" by i+1.
func joinNumbered(n int, text, sep string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = strings.NewReplacer("#", fmt.Sprint(i), "@", fmt.Sprint(i+1)).Replace(text)
	}
	return strings.Join(parts, sep)
}

// generateFile returns a pipeline file with the roles in and out. Every role of graph that is not defined in roles
// runs cat, or is a merge if its name starts with m.
func generateFile(graph, roles, rest string) []byte {
	g, _ := topology.Parse(graph) // spec.Parse reports any error later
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

func gridGraph(n int) string {
	return joinNumbered(n/100, "a#", ", ") + " -> " + joinNumbered(100, "b#", ", ")
}

// growthDimensions lists the ways in which a pipeline file can be large, each with a size close to its limit.
var growthDimensions = map[string]struct {
	size int
	file func(n int) []byte
}{
	"chain": {60, func(n int) []byte { return generateFile("in -> "+joinNumbered(n, "a#", " -> ")+" -> out", "", "") }},
	"fan":   {990, func(n int) []byte { return generateFile("in -> "+joinNumbered(n, "a#", ", ")+" -> out", "", "") }},
	"forks": {30, func(n int) []byte {
		return generateFile("in -> "+joinNumbered(n, "a#, b# -> m#", " -> ")+" -> out", "", "")
	}},
	"nested": {30, func(n int) []byte {
		return generateFile(fmt.Sprintf("in -> f0; m0 -> out; f%d -> m%[1]d; ", n-1)+joinNumbered(n-1, "f# -> f@; m@ -> m#; ", "")+joinNumbered(n, "f# -> a# -> m#", "; "), "", "")
	}},
	"branches": {30, func(n int) []byte {
		return generateFile("in -> "+joinNumbered(n, strings.ReplaceAll(joinNumbered(30, "a#_%", ", "), "%", "#")+" -> m#", " -> ")+" -> out", "", "")
	}},
	"edges": {9000, func(n int) []byte { return generateFile("in -> "+gridGraph(n)+" -> out", "", "") }},
	"keys": {9000, func(n int) []byte {
		return generateFile("in -> "+gridGraph(n)+" -> out", "", "edges:\n  "+gridGraph(n)+": {by: record}\n")
	}},
	"lossy": {990, func(n int) []byte {
		return generateFile("in -> out; in -> "+joinNumbered(n, "a#", ", ")+" -> out", "", "edges:\n  in -> "+joinNumbered(n, "a#", ", ")+": {lossy: newest}\n")
	}},
	"taps": {490, func(n int) []byte {
		return generateFile("in, "+joinNumbered(n, "t#", ", ")+" -> a -> out, "+joinNumbered(n, "s#", ", "), joinNumbered(n, "  t#: {tap: stdin}\n  s#: {sink: discard}\n", ""), "")
	}},
	"variables": {10_000, func(n int) []byte {
		return generateFile("in -> a, b -> out", "  a: {exec: [/bin/cat, "+joinNumbered(n, "'${PATH}'", ", ")+"]}\n  b: {http: 'http://h/"+joinNumbered(n, "${PWD}", "/")+"'}\n", "")
	}},
	"script": {200_000, func(n int) []byte {
		return generateFile("in -> a -> out", "  a: {sh: '"+strings.Repeat("cat -u | ", n/9)+"cat'}\n", "")
	}},
	"nodes": {4000, func(int) []byte { return generateFile("in -> a -> b -> out", "", "") }},
}

// processLargeFile passes a generated file through every stage that reads it, and calls done with the name of each
// stage.
func processLargeFile(t testing.TB, dimension string, n int, done func(step string)) {
	text := growthDimensions[dimension].file(n)
	done("")
	f, err := specfile.Parse("/p.yaml", text, nil)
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
	p.AllSequencePaths()
	done("trails")
	roster := []topology.Node{{ID: "n", Roles: p.Graph.Roles()}}
	for i := 1; dimension == "nodes" && i < n; i++ {
		roster = append(roster, topology.Node{ID: topology.NodeID(fmt.Sprint("n", i)), Roles: []string{"a", "b"}})
	}
	if links := topology.ComputeFor([]topology.Pipeline{p}, roster, "n").Links; len(links) < len(p.Graph.Edges)-1 {
		t.Errorf("%d links for %d edges", len(links), len(p.Graph.Edges))
	}
	done("layout")
	old := state.Pipeline{Pipeline: p, Failed: &state.Failure{}}
	if _, err := (&state.State{Roster: roster, Pipelines: []state.Pipeline{old}}).Revise(p); err != nil {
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

// These graphs have 2^30 paths or more, so an algorithm that follows each path would never finish.
func TestGraphsWithManyPathsEnd(t *testing.T) {
	tier.Slow(t)
	for _, name := range []string{"forks", "nested", "branches"} {
		processLargeFile(t, name, growthDimensions[name].size, func(string) {})
	}
}

// BenchmarkGrowth reports the CPU time of each stage for each dimension, close to its limit and at a tenth of that.
func BenchmarkGrowth(b *testing.B) {
	for _, name := range slices.Sorted(maps.Keys(growthDimensions)) {
		for _, n := range []int{growthDimensions[name].size / 10, growthDimensions[name].size} {
			b.Run(fmt.Sprintf("%s=%d", name, n), func(b *testing.B) {
				took, last := make(map[string]time.Duration), time.Duration(0)
				for b.Loop() {
					processLargeFile(b, name, n, func(step string) {
						var u syscall.Rusage
						_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // cannot fail with these arguments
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
