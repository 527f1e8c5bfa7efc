package stream

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/tier"
)

// hop gives each of some records up to three outputs, or a tombstone.
func hop(t *rapid.T, in []trail) (out []trail) {
	for _, parent := range in {
		n := rapid.IntRange(1, 3).Draw(t, "outputs")
		for i := range n {
			out = append(out, slices.Clone(parent).step(i, i == n-1))
		}
	}
	return out
}

// The parts of a fork are whole when all have come, in any order, and not before. Their order is that in which they were made.
func TestGroupIsWhole(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		made := []trail{{0}}
		for range rapid.IntRange(1, 3).Draw(t, "hops") {
			made = hop(t, made)
		}
		var g group
		for i, at := range rapid.Permutation(indices(len(made))).Draw(t, "order") {
			if g.whole() {
				t.Fatalf("whole with %d of %d parts", i, len(made))
			}
			g.add(&part{steps: made[at].steps()})
			if rapid.Bool().Draw(t, "twice") {
				g.add(&part{steps: made[at].steps()})
			}
		}
		if !g.whole() {
			t.Fatalf("not whole with all of %v", made)
		}
		for i, p := range g.parts {
			if !slices.Equal(p.steps, made[i].steps()) {
				t.Fatalf("part %d is %v, not %v", i, p.steps, made[i])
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

// A handler that gives another number of outputs at its second attempt: what is left of the first one does not count.
func TestLaterAttemptCounts(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		var g group
		for range 2 {
			n := rapid.IntRange(1, 4).Draw(t, "outputs")
			for i := range n {
				g.add(&part{steps: trail{0}.step(0, true).step(i, i == n-1).steps()})
			}
			if !g.whole() || len(g.parts) != n {
				t.Fatalf("%d parts of %d, whole: %v", len(g.parts), n, g.whole())
			}
		}
	})
}

func TestCut(t *testing.T) {
	outer := trail{0}.step(4, false)
	fork := slices.Clone(outer).fork(7).step(1, true).step(0, true)
	before, id, since, ok := fork.cut()
	if !ok || id != 7 || !slices.Equal(before, outer) || !slices.Equal(since, trail{0}.step(1, true).step(0, true).steps()) {
		t.Errorf("cut %v into %v, %d, %v, %v", fork, before, id, since, ok)
	}
	if _, _, _, ok := outer.cut(); ok {
		t.Errorf("%v has a fork", outer)
	}
}
