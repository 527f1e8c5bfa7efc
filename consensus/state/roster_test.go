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

// State.AbsentSinks lists a node with output files until it rejoins or is declared lost, and does not affect the hash.
func TestAbsentSinksAreTracked(t *testing.T) {
	sink := topology.Node{ID: "sink", Boot: 1, Disk: true, Roles: []string{"out"}}
	tap := topology.Node{ID: "tap", Boot: 1, Disk: true, Roles: []string{"in"}}
	diskless := topology.Node{ID: "diskless", Boot: 1, Roles: []string{"out"}}
	roles := []topology.Role{{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink}}
	s := &State{Pipelines: []Pipeline{{Pipeline: topology.Pipeline{Name: "p", Roles: roles}}}}
	absent := []topology.Node{{ID: "sink", Roles: []string{"p/out"}}}
	for i, step := range []struct {
		cmd  Command
		want []topology.Node
	}{
		{Admit(sink), nil},
		{Evict(false, "sink"), nil}, // The sink has opened no file yet.
		{Admit(sink, tap, diskless), nil},
		{Open("p", Opening{File: 1}), nil},
		{Evict(false, "sink", "tap", "diskless"), absent},
		{Admit(tap), absent},
		{Admit(sink), nil},
		{Evict(true, "sink"), absent},
		{GiveUp("sink", 1), nil},
	} {
		s = applyExpecting(t, s, step.cmd, nil)
		if !slices.EqualFunc(s.AbsentSinks, step.want, topology.Node.Equal) {
			t.Errorf("step %d: got %v, want %v", i, s.AbsentSinks, step.want)
		}
		older := *s
		older.AbsentSinks = nil
		if older.Hash() != s.Hash() {
			t.Errorf("step %d: an older release has another hash", i)
		}
	}
}
