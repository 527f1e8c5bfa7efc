package forkplan

import (
	"testing"

	"weir/internal/dead"
	"weir/topology"
)

// Releases before 0.5.0 stored the dead letters of a branch without their forks.
func TestBranchLettersWithoutForkCannotBeReplayed(t *testing.T) {
	p := topology.Pipeline{
		Graph: topology.Graph{Edges: []topology.Edge{
			{From: "in", To: "a"}, {From: "in", To: "b"}, {From: "a", To: "m"}, {From: "b", To: "m"}, {From: "m", To: "out"},
		}},
		Roles: []topology.Role{
			{Name: "a"}, {Name: "b"}, {Name: "in", Kind: topology.KindTap}, {Name: "m", Assembly: topology.AssemblyParts}, {Name: "out", Kind: topology.KindSink},
		},
	}
	if got := CountUnmergeable(p, []dead.Letter{{Role: "b"}, {Role: "m"}, {Role: "out"}}); got != 2 {
		t.Errorf("got %d unmergeable dead letters, want 2", got)
	}
}
