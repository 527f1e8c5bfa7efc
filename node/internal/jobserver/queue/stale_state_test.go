package queue

import (
	"testing"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

func TestStatePredatesStart(t *testing.T) {
	members := []gossip.Member{{ID: "a", Boot: 2}}
	for _, tt := range []struct {
		name  string
		state state.State
		want  bool
	}{
		{"saved by an earlier start", state.State{LogID: 1, Roster: []topology.Node{{ID: "a", Boot: 1}}}, true},
		{"saved before the node was admitted", state.State{LogID: 1}, true},
		{"current", state.State{LogID: 1, Roster: []topology.Node{{ID: "a", Boot: 2}}}, false},
		{"the node is draining", state.State{LogID: 1, Departed: []state.Departure{{ID: "a", Boot: 2}}}, false},
		{"no cluster", state.State{}, false},
	} {
		if got := predatesCurrentBoot(&tt.state, "a", members); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
