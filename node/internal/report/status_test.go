package report

import (
	"slices"
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestNodeStatusIncludesShippedRoles(t *testing.T) {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "own", Spec: "x"}, {Name: "sent", Spec: "x"}, {Name: "elsewhere", Spec: "x"}}}
	s := &state.State{Pipelines: []state.Pipeline{{Pipeline: p}}, Roster: []topology.Node{{ID: "a", Roles: []string{"own"}}}}
	v := Survey{Last: map[topology.NodeID]Node{"a": {Roles: []Role{{Pipeline: "p", Role: "sent"}, {Pipeline: "p", Role: "own"}}}}}
	if got := v.nodeStatus(s, "a", nil)[0].Roles; !slices.Equal(got, []string{"own", "p/sent"}) {
		t.Errorf("the roles are %v", got)
	}
}

// The last report of an evicted node must not make a pipeline wait, and its dead letters must not be counted.
func TestEvictedNodeDoesNotAffectStatus(t *testing.T) {
	s := &state.State{Departed: []state.Departure{{ID: "a", GaveUp: true}}}
	v := Survey{Last: map[topology.NodeID]Node{"a": {
		Roles: []Role{{Pipeline: "p", Role: "out", Waits: "the disk is full", RateLimited: true}}, Dead: map[string]int{"p/out": 5},
	}}}
	if got := v.Pipeline(s, state.Pipeline{Pipeline: topology.Pipeline{Name: "p"}}, nil); got.Reason != "" || len(got.Dead) > 0 {
		t.Errorf("the pipeline is %s (%s), with the dead letters %v", got.State, got.Reason, got.Dead)
	}
}
