package assembly

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/stream/internal/seqpath"
)

// randomOutputs gives each of the records up to three outputs, or a tombstone, and returns their sequence paths.
func randomOutputs(t *rapid.T, in []seqpath.Path) (out []seqpath.Path) {
	for _, parent := range in {
		n := rapid.IntRange(1, 3).Draw(t, "outputs")
		for i := range n {
			out = append(out, slices.Clone(parent).AppendIndex(i, i == n-1))
		}
	}
	return out
}

// A group is complete exactly when all parts of its fork have arrived, in any order. The parts end up in the order in
// which they were produced.
func TestGroupIsCompleteExactlyWithAllParts(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		made := []seqpath.Path{{0}}
		for range rapid.IntRange(1, 3).Draw(t, "hops") {
			made = randomOutputs(t, made)
		}
		var g Group
		for i, at := range rapid.Permutation(indices(len(made))).Draw(t, "order") {
			if g.isComplete() {
				t.Fatalf("whole with %d of %d parts", i, len(made))
			}
			g.add(&Part{elems: made[at].Elements()})
			if rapid.Bool().Draw(t, "twice") {
				g.add(&Part{elems: made[at].Elements()})
			}
		}
		if !g.isComplete() {
			t.Fatalf("not whole with all of %v", made)
		}
		for i, p := range g.parts {
			if !slices.Equal(p.elems, made[i].Elements()) {
				t.Fatalf("part %d is %v, not %v", i, p.elems, made[i])
			}
		}
	})
}

func indices(n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = i
	}
	return all
}

// If a handler produces a different number of outputs on its second attempt, the leftovers of the first attempt do not
// count.
func TestLaterAttemptReplacesEarlierParts(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		var g Group
		for range 2 {
			n := rapid.IntRange(1, 4).Draw(t, "outputs")
			for i := range n {
				g.add(&Part{elems: seqpath.Path{0}.AppendIndex(0, true).AppendIndex(i, i == n-1).Elements()})
			}
			if !g.isComplete() || len(g.parts) != n {
				t.Fatalf("%d parts of %d, whole: %v", len(g.parts), n, g.isComplete())
			}
		}
	})
}

func init() { tier.SeedRapid() }
