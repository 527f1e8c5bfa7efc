package report

import (
	"slices"
	"testing"

	"weir/consensus"
	"weir/topology"
)

func TestNodesHaveTheirShippedRoles(t *testing.T) {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "own", Spec: "x"}, {Name: "sent", Spec: "x"}, {Name: "elsewhere", Spec: "x"}}}
	s := &consensus.State{Pipelines: []consensus.Pipeline{{Pipeline: p}}, Roster: []topology.Node{{ID: "a", Roles: []string{"own"}}}}
	v := Survey{Last: map[topology.NodeID]Node{"a": {Roles: []Role{{Pipeline: "p", Role: "sent"}, {Pipeline: "p", Role: "own"}}}}}
	if got := v.nodes(s, "a", nil)[0].Roles; !slices.Equal(got, []string{"own", "p/sent"}) {
		t.Errorf("the roles are %v", got)
	}
}
