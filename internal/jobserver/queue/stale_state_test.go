package queue

import (
	"testing"

	"weir/consensus"
	"weir/gossip"
	"weir/topology"
)

func TestStatePredatesStart(t *testing.T) {
	members := []gossip.Member{{ID: "a", Boot: 2}}
	for _, tt := range []struct {
		name  string
		state consensus.State
		want  bool
	}{
		{"saved by an earlier start", consensus.State{LogID: 1, Roster: []topology.Node{{ID: "a", Boot: 1}}}, true},
		{"saved before the node was admitted", consensus.State{LogID: 1}, true},
		{"current", consensus.State{LogID: 1, Roster: []topology.Node{{ID: "a", Boot: 2}}}, false},
		{"the node is draining", consensus.State{LogID: 1, Departed: []consensus.Departure{{ID: "a", Boot: 2}}}, false},
		{"no cluster", consensus.State{}, false},
	} {
		if got := predatesCurrentBoot(&tt.state, "a", members); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
