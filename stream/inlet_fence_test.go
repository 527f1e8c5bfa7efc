package stream

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"weir/topology"
)

func TestLinkFencesAcceptOnlyNewerGenerations(t *testing.T) {
	key := linkKey{topology.Edge{From: "tap", To: "sink"}, "n1"}
	nobody := func(linkKey) bool { return false }
	f := make(linkFences)
	for _, step := range []struct {
		g    linkGeneration
		want bool
	}{
		{linkGeneration{1, 1}, true},
		{linkGeneration{1, 1}, false}, // a duplicate
		{linkGeneration{1, 3}, true},
		{linkGeneration{1, 2}, false}, // delayed in the network, and 1.3 may have closed since
		{linkGeneration{2, 1}, true},
		{linkGeneration{1, 9}, false}, // from an earlier boot
	} {
		if _, ok := f.tryAdvance(key, step.g, nobody); ok != step.want {
			t.Errorf("generation %v: %v, want %v", step.g, ok, step.want)
		}
	}
}

// However many nodes come and go, the number of fences stays bounded, and includes all live links.
func TestLinkFencesAreBounded(t *testing.T) {
	f := make(linkFences)
	nth := func(i int) linkKey { return linkKey{topology.Edge{}, topology.NodeID(fmt.Sprint(i))} }
	lives := func(k linkKey) bool { return k == nth(7) }
	for i := range 3 * maxFencedLinks {
		f.tryAdvance(nth(i), linkGeneration{1, 1}, lives)
	}
	if len(f) > maxFencedLinks {
		t.Errorf("%d links are remembered, at most %d may be", len(f), maxFencedLinks)
	}
	if _, ok := f.tryAdvance(nth(7), linkGeneration{1, 1}, lives); ok {
		t.Error("a link that lives was forgotten")
	}
}

// A delayed HELLO frame is rejected even after the newer generation has closed. The simulator found this case with 95%
// packet loss in one direction.
func TestLateGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		tap := r.outlet("tap", NewBudget(0), "", "sink")
		sink, _ := r.sink("sink", newMemorySink())
		r.gen.Store(7)
		newer := r.link(tap, "tap", "sink", sink, "n1")
		synctest.Wait()
		newer.sever()
		<-newer.drained
		synctest.Wait()
		r.gen.Store(6)
		late := r.link(tap, "tap", "sink", sink, "n1")
		synctest.Wait()
		r.stop()
		var refused *Refused
		if err := <-late.drained; !errors.As(err, &refused) {
			t.Errorf("an older generation: %v, want a refusal", err)
		}
	})
}
