package runner

import (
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
