package admin

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

func TestDiffPipelines(t *testing.T) {
	role := func(name string, edit func(*topology.Role)) topology.Role {
		r := topology.Role{Name: name, Kind: topology.KindEach}
		if edit != nil {
			edit(&r)
		}
		return r
	}
	a, b := topology.Edge{From: "in", To: "a"}, topology.Edge{From: "a", Port: "err", To: "b"}
	old := state.Pipeline{
		Pipeline: topology.Pipeline{Name: "p", Version: 4, Graph: topology.Graph{Edges: []topology.Edge{a}}, Roles: []topology.Role{role("a", nil), role("x", nil)}},
		Failed:   &state.Failure{Reason: "a bug"},
	}
	p := topology.Pipeline{Name: "p", RecordMax: 1 << 22, Graph: topology.Graph{Edges: []topology.Edge{b}}, Roles: []topology.Role{
		role("a", func(r *topology.Role) {
			r.Kind, r.Send, r.Needs = topology.KindLine, topology.SendSplit, []string{"gpu"}
		}),
		role("b", nil),
	}}
	want := []string{
		"~ role a: kind each -> line", "~ role a: send copy -> split", "~ role a: needs nothing -> gpu",
		"+ role b (each)", "+ edge a.err -> b", "- edge in -> a", "- role x",
		"~ record-max: 1048576 -> 4194304 bytes", "~ it failed, and starts again: a bug",
	}
	if diff := cmp.Diff(want, diffPipelines(old, p)); diff != "" {
		t.Errorf("changes (-want +got):\n%s", diff)
	}
}

// The order of the branches determines the output of a merge, so reordering them is a change.
func TestDiffReportsBranchOrder(t *testing.T) {
	pipeline := func(graph string) topology.Pipeline {
		g, _ := topology.Parse(graph)
		return topology.Pipeline{Graph: g, Roles: []topology.Role{{Name: "a"}, {Name: "b"}, {Name: "f"}, {Name: "m", Assembly: topology.AssemblyParts}}}
	}
	got := diffPipelines(state.Pipeline{Pipeline: pipeline("f -> a, b -> m")}, pipeline("f -> b, a -> m"))
	if diff := cmp.Diff([]string{"~ role f: branches a, b -> b, a"}, got); diff != "" {
		t.Errorf("changes (-want +got):\n%s", diff)
	}
}

func TestDiffReportsLossyEdges(t *testing.T) {
	a, b := topology.Edge{From: "in", To: "a"}, topology.Edge{From: "in", To: "b"}
	old := state.Pipeline{Pipeline: topology.Pipeline{Graph: topology.Graph{Edges: []topology.Edge{a}}}}
	got := diffPipelines(old, topology.Pipeline{
		Graph: topology.Graph{Edges: []topology.Edge{a, b}},
		Lossy: []topology.EdgeLossy{{Edge: a, DropPolicy: topology.LossyOldest}, {Edge: b, DropPolicy: topology.LossyNewest}},
	})
	if diff := cmp.Diff([]string{"~ edge in -> a: lossy no -> oldest", "+ edge in -> b, lossy newest"}, got); diff != "" {
		t.Errorf("changes (-want +got):\n%s", diff)
	}
}

func TestNodeProblems(t *testing.T) {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{
		{Name: "a", Kind: topology.KindEach},
		{Name: "b", Kind: topology.KindEach, Needs: []string{"gpu"}},
		{Name: "c", Kind: topology.KindEach},
	}}
	s := &state.State{Roster: []topology.Node{
		{ID: "n1", Roles: []string{"a", "b"}},
		{ID: "n2", Roles: []string{"p/a", "b"}, Tags: []string{"gpu"}},
		{ID: "n3", Roles: []string{"q/a"}},
		{ID: "n4", Roles: []string{"a"}},
	}}
	reports := map[topology.NodeID]report.Node{
		"n1": {Programs: map[string]string{"a": "11"}},
		"n2": {Programs: map[string]string{"p/a": "22", "b": "33"}},
		"n3": {Programs: map[string]string{"q/a": "44"}},
	}
	r := api.Revision{Pipeline: p, Programs: map[string]string{"a": "11", "b": "33", "c": "55"}}
	want := []string{
		"n2: role a runs a different program from this file: start the node again with it",
		"n1: role b needs gpu, which the node does not have: start it with --tag gpu",
		"no node serves role c yet",
	}
	problems, _ := new(Admin).nodeProblems(t.Context(), s, r, report.Survey{Last: reports})
	if diff := cmp.Diff(want, problems); diff != "" {
		t.Errorf("lacks (-want +got):\n%s", diff)
	}
}

func TestAggregateCannotChangeWhileServed(t *testing.T) {
	with := func(aggregate string) topology.Pipeline {
		return topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "a", Settings: map[string]string{"aggregate": aggregate}}}}
	}
	old, serving := state.Pipeline{Pipeline: with("x")}, []topology.Node{{Roles: []string{"p/a"}}}
	if checkStatefulSteps(old, with("y"), serving) == nil {
		t.Error("an aggregate may change while a node serves it")
	}
	for _, err := range []error{checkStatefulSteps(old, with("x"), serving), checkStatefulSteps(old, with("y"), []topology.Node{{}})} {
		if err != nil {
			t.Error(err)
		}
	}
}

// Open windows outlive their nodes, so the error must not advise stopping the nodes. That would only fail the pipeline.
func TestChangedLiveWindowNeedsFromStart(t *testing.T) {
	with := func(size string) topology.Pipeline {
		role := topology.Role{Name: "a", Kind: topology.KindWhole, Settings: map[string]string{"aggregate": "{window: {size: " + size + "}}"}}
		return topology.Pipeline{Name: "p", Roles: []topology.Role{role}}
	}
	serving := []topology.Node{{Roles: []string{"p/a"}}}
	err := checkStatefulSteps(state.Pipeline{Pipeline: with("1m")}, with("2m"), serving)
	if err == nil || !strings.HasSuffix(err.Error(), "--from-start") {
		t.Errorf("got %v, want the advice to start over", err)
	}
}
