package taps

import (
	"slices"
	"testing"

	"weir/topology"
)

func TestKeysHaveOwners(t *testing.T) {
	worker := topology.Node{Roles: []string{"work"}}
	for _, tc := range []struct {
		kind   topology.Kind
		roster []topology.Node
		want   bool
	}{
		{topology.KindLine, []topology.Node{worker, {}}, false},
		{topology.KindFrame, nil, false},
		{topology.KindLine, []topology.Node{worker, worker}, true},
		{topology.KindEach, nil, true},
	} {
		p := topology.Pipeline{
			Name:  "p",
			Roles: []topology.Role{{Name: "work", Kind: tc.kind}},
			Keys:  []topology.EdgeKey{{Edge: topology.Edge{From: "in", To: "work"}}},
		}
		if got := keysHaveOwners(p, tc.roster, map[string]int{"work": 2}); got != tc.want {
			t.Errorf("mode %s with the nodes %v: got %v", tc.kind, tc.roster, got)
		}
	}
}

func TestProgramsHavePeers(t *testing.T) {
	worker := topology.Node{Roles: []string{"work"}}
	for _, tc := range []struct {
		kind            topology.Kind
		nodes, expected int
		want            bool
	}{
		{topology.KindEach, 3, 4, false},
		{topology.KindLine, 1, 2, false},
		{topology.KindFrame, 0, 2, false},
		{topology.KindEach, 4, 4, true},
		{topology.KindEach, 0, 1, true},
		{topology.KindTap, 1, 2, true},
	} {
		p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "work", Kind: tc.kind}}}
		roster := slices.Repeat([]topology.Node{worker}, tc.nodes)
		if got := programsHaveAllNodes(p, roster, map[string]int{"work": tc.expected}); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}
