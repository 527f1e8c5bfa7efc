package link

import "testing"

func TestLinkFencesAcceptOnlyNewerGenerations(t *testing.T) {
	const key = 1
	nobody := func(int) bool { return false }
	f := make(Fences[int])
	for _, step := range []struct {
		g    Generation
		want bool
	}{
		{Generation{1, 1}, true},
		{Generation{1, 1}, false}, // a duplicate
		{Generation{1, 3}, true},
		{Generation{1, 2}, false}, // delayed in the network, and 1.3 may have closed since
		{Generation{2, 1}, true},
		{Generation{1, 9}, false}, // from an earlier boot
	} {
		if _, ok := f.TryAdvance(key, step.g, nobody); ok != step.want {
			t.Errorf("generation %v: %v, want %v", step.g, ok, step.want)
		}
	}
}

// However many nodes come and go, the number of fences stays bounded, and includes all live links.
func TestLinkFencesAreBounded(t *testing.T) {
	f := make(Fences[int])
	lives := func(k int) bool { return k == 7 }
	for i := range 3 * maxFencedLinks {
		f.TryAdvance(i, Generation{1, 1}, lives)
	}
	if len(f) > maxFencedLinks {
		t.Errorf("%d links are remembered, at most %d may be", len(f), maxFencedLinks)
	}
	if _, ok := f.TryAdvance(7, Generation{1, 1}, lives); ok {
		t.Error("a link that lives was forgotten")
	}
}
