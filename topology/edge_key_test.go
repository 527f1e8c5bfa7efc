package topology_test

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/topology"
)

func ownersOf(roster []topology.Node) *topology.Owners {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "b"}}}
	return p.OwnersOf("b", roster)
}

// A node that joins takes over slots from the others, and they return when it leaves. No other slot moves.
func TestMembershipChangeMovesFewestSlots(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		roster := newNodes("b", rapid.IntRange(1, 40).Draw(t, "nodes"), "b")
		at := rapid.IntRange(0, len(roster)-1).Draw(t, "one")
		with := ownersOf(roster)
		one := roster[at].ID
		without := ownersOf(slices.Delete(slices.Clone(roster), at, at+1))
		for slot, owner := range with {
			if owner != one && without[slot] != owner {
				t.Fatalf("slot %d moves from %s to %s when %s goes", slot, owner, without[slot], one)
			}
		}
		slices.Reverse(roster)
		if *ownersOf(roster) != *with {
			t.Fatal("the order of the roster matters")
		}
	})
}

func TestSlotsAreSpreadEvenly(t *testing.T) {
	for _, n := range []int{1, 2, 3, 8} {
		slots := make(map[topology.NodeID]int)
		for _, owner := range ownersOf(append(newNodes("b", n, "b"), newNodes("c", 3, "c")...)) {
			slots[owner]++
		}
		for owner, got := range slots {
			if got > 2*topology.Slots/n || got < topology.Slots/n/2 {
				t.Errorf("of %d nodes, %s has %d slots", n, owner, got)
			}
		}
		if len(slots) != n {
			t.Errorf("%d nodes have slots, not %d", len(slots), n)
		}
	}
	if owners := ownersOf(nil); owners[0] != "" {
		t.Errorf("without nodes slot 0 is %s's", owners[0])
	}
}

// Any node may own a slot, so every sender needs a link to every receiver.
func TestKeyedEdgeIsAMesh(t *testing.T) {
	const n = 20 // too many pairs for an unkeyed edge to be a full mesh
	p := mustParsePipeline(t, "p", "a -> b")
	p.Keys = []topology.EdgeKey{{Edge: p.Graph.Edges[0], Key: topology.Key{Kind: topology.KeyLine}}}
	links := computeAll(t, []topology.Pipeline{p}, append(newNodes("a", n, "a"), newNodes("b", n, "b")...))
	if len(links) != n*n {
		t.Errorf("%d links, not %d", len(links), n*n)
	}
}
