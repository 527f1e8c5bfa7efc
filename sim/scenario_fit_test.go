package sim

import (
	"testing"

	"weir/sim/internal/load"
	"weir/topology"
)

// shapeForGraph returns a shape with the given graph, and one node for each role.
func shapeForGraph(t *testing.T, graph string) Shape {
	g, err := topology.Parse(graph)
	if err != nil {
		t.Fatal(err)
	}
	s := Shape{Graph: g}
	for _, name := range g.Roles() {
		s.Roles = append(s.Roles, load.Role{Name: name, Kind: inferKind(g, name), Nodes: 1})
	}
	return s
}

var testGraphs = []string{
	"files -> code -> names -> out",
	"in -> out",
	"a, b -> c -> d, e -> f -> g, h",
	"t1 -> a1 -> a2 -> a3 -> a4 -> a5 -> a6 -> a7 -> a8 -> a9 -> a10 -> a11 -> a12 -> a13 -> s",
	"sink -> source -> work", // the roles of the default graph, in different positions
}

// Every built-in and random scenario can be fitted to any graph.
func TestFitAnyGraph(t *testing.T) {
	texts := make(map[string]string)
	for _, b := range Builtins() {
		if b.Lacks == "" {
			texts[b.Name] = b.Text
		}
	}
	for seed := range uint64(100) {
		text, err := Chaos(LevelHigh, seed, 0)
		if err != nil {
			t.Fatal(err)
		}
		texts["chaos "+text] = text
	}
	for _, graph := range testGraphs {
		shape := shapeForGraph(t, graph)
		for name, text := range texts {
			if _, err := ParseScenario(name, Fit(text, shape), shape); err != nil {
				t.Errorf("%s: %.300v", graph, err)
			}
		}
	}
}

func TestFitRewritesRoles(t *testing.T) {
	const text = `about work and sink
graph source -> work -> sink
role work kills 1% nodes 2
at 5s kill source-1 random work for 5s
at 7s add 3 work
at 8s pause work for 2s
at 9s cut work -> sink-2
at 9s restart work-2
`
	for graph, want := range map[string]string{
		"files -> code -> out, log": `role code kills 1% nodes 2
at 5s kill files-1 random worker for 5s
at 7s add 3 code
at 8s pause worker for 2s
at 9s cut worker -> out-2
at 9s restart code-2
`,
		"in -> out": `# no worker in this graph: role work kills 1% nodes 2
at 5s kill in-1 random worker for 5s
# no worker in this graph: at 7s add 3 work
# no worker in this graph: at 8s pause work for 2s
at 9s cut worker -> out-2
at 9s restart random worker
`,
	} {
		got := Fit(text, shapeForGraph(t, graph))
		if got != "about work and sink\n"+want {
			t.Errorf("%s:\n%s\nwant\n%s", graph, got, want)
		}
	}
	// A shape has its own whole-input roles. They get the faults that target workers, but no role options or added
	// nodes.
	whole := shapeForGraph(t, "in -> count -> out")
	whole.Roles[1].Kind = topology.KindWhole
	got := Fit("graph a -> b -> c\nrole b mode whole\nat 5s kill b for 5s\nat 6s add 1 b\n", whole)
	if want := "at 5s kill worker for 5s\n# no worker in this graph: at 6s add 1 b\n"; got != want {
		t.Errorf("with a whole role:\n%s\nwant\n%s", got, want)
	}
	if s := mustParse(t, "whole", got, whole); !s.Disks || len(s.knownTargetNodes(stepTarget{selector: "worker"})) != 1 {
		t.Errorf("with a whole role: disks %v, workers %v", s.Disks, s.knownTargetNodes(stepTarget{selector: "worker"}))
	}
	if Fit(text, Shape{}) != text {
		t.Error("the text for its own graph was changed")
	}
}

func TestTourLeaderHasRoleInAnyGraph(t *testing.T) {
	tour, _ := FindBuiltin(DefaultScenario)
	for _, graph := range []string{"in -> out", "in -> work -> out"} {
		for _, nodes := range []int{0, 7} {
			shape := shapeForGraph(t, graph)
			shape.Nodes = nodes
			for i := range shape.Roles {
				shape.Roles[i].Nodes = 1
			}
			s := mustParse(t, "tour", Fit(tour, shape), shape)
			want := max(nodes, len(shape.Roles))
			if s.Bare > 0 || len(s.allNames()) != want || want < 3 && !s.Disks {
				t.Errorf("%s with --nodes %d: got %v with disks %t, want %d nodes, all with a role, and disks for a single voter",
					graph, nodes, s.allNames(), s.Disks, want)
			}
		}
	}
}
