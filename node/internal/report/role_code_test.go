package report

import (
	"reflect"
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/topology"
)

func TestRoleCodeGroupsNodesByVersion(t *testing.T) {
	graph, err := topology.Parse("in -> work -> tag -> out")
	if err != nil {
		t.Fatal(err)
	}
	running := func(work string) Node {
		return Node{Roles: []Role{{Pipeline: "p", Role: "tag", Code: "t"}, {Pipeline: "p", Role: "work", Code: work}, {Pipeline: "p", Role: "in"}}}
	}
	v := Survey{Last: map[topology.NodeID]Node{"a": running("1"), "b": running("2"), "c": running("1"), "departed": running("0")}}
	s := &state.State{Roster: []topology.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}}}

	got := v.roleCode(s, state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph}})
	want := []api.RoleCode{
		{
			Role: "work", Versions: []api.CodeVersion{{Version: "1", Nodes: []string{"a", "c"}}, {Version: "2", Nodes: []string{"b"}}},
			Text: "role work runs different code on its nodes: 1 on a, c; 2 on b",
		},
		{Role: "tag", Versions: []api.CodeVersion{{Version: "t", Nodes: []string{"a", "b", "c"}}}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}

	v.Last["b"] = running(api.ShippedCodePrefix + "1")
	const wantText = "role work runs shipped code and a node's own, which weir plan compares: 1 on a, c; shipped-1 on b"
	if got := v.roleCode(s, state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph}})[0].Text; got != wantText {
		t.Errorf("got %q, want %q", got, wantText)
	}
}
