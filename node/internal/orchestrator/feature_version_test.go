package orchestrator

import (
	"slices"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/formatversion"
	"weir/topology"
)

func TestAdmissionFitsIntoOneEntry(t *testing.T) {
	names := func(n int) []string { return slices.Repeat([]string{strings.Repeat("x", 125)}, n) }
	for _, tt := range []struct {
		name string
		node topology.Node
		want int
	}{
		{"few roles", topology.Node{Roles: names(3)}, 10},
		{"many roles", topology.Node{Roles: names(1000)}, 4},
		{"many roles and tags", topology.Node{Roles: names(1000), Tags: names(1000)}, 2},
		{"the first node never waits", topology.Node{Roles: names(5000)}, 1},
	} {
		if got := len(limitToOneEntry(slices.Repeat([]topology.Node{tt.node}, 10))); got != tt.want {
			t.Errorf("%s: admits %d of 10 nodes, want %d", tt.name, got, tt.want)
		}
	}
}

func TestOnlyLargeHistoriesRaiseFeatureVersion(t *testing.T) {
	for historyBytes, want := range map[int]int{30 << 10: state.BaselineFeatureVersion, 32 << 10: formatversion.HistoryPatches} {
		p := state.Pipeline{Claims: []state.Claim{{ReadHistory: make([]byte, historyBytes)}}}
		s := &state.State{FeatureVersion: state.BaselineFeatureVersion, Pipelines: []state.Pipeline{p}}
		if got := targetFeatureVersion(s, func(gossip.Capability) bool { return true }); got != want {
			t.Errorf("a history of %d bytes: got version %d, want %d", historyBytes, got, want)
		}
		if got := targetFeatureVersion(s, func(gossip.Capability) bool { return false }); got != s.FeatureVersion {
			t.Errorf("a history of %d bytes, and a node without the capability: got version %d, want no change", historyBytes, got)
		}
	}
}
