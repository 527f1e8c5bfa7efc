package state

import (
	"slices"
	"testing"

	"weir/topology"
)

// State.Vanished lists an evicted ephemeral node until it rejoins or is declared lost, and does not affect the hash.
func TestDepartedEphemeralNodesAreTracked(t *testing.T) {
	ephemeral := func(id topology.NodeID) topology.Node {
		return topology.Node{ID: id, Boot: 7, Tags: []string{topology.TagEphemeral}}
	}
	s := applyExpecting(t, &State{}, Admit(topology.Node{ID: "server", Boot: 1}, ephemeral("dies"), ephemeral("leaves")), nil)
	for _, step := range []struct {
		cmd  Command
		want []Departure
	}{
		{Evict(false, "server", "dies"), []Departure{{ID: "dies", Boot: 7}}},
		{Evict(true, "leaves"), []Departure{{ID: "dies", Boot: 7}, {ID: "leaves", Boot: 7}}},
		{Admit(ephemeral("dies")), []Departure{{ID: "leaves", Boot: 7}}},
		{GiveUp("dies", 7), []Departure{{ID: "leaves", Boot: 7}}},
		{GiveUp("leaves", 7), nil},
	} {
		s = applyExpecting(t, s, step.cmd, nil)
		if !slices.Equal(s.Vanished, step.want) {
			t.Errorf("after %s: got %v, want %v", step.cmd.Kind, s.Vanished, step.want)
		}
		older := *s
		older.Vanished = nil
		if older.Hash() != s.Hash() {
			t.Errorf("after %s: an older release has another hash", step.cmd.Kind)
		}
	}
}
