package receive

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
	"weir/topology"
)

func TestOrderedRoleSurvivesCrashes(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	for _, graph := range []string{
		"tap -> a -> sink", "tap -> a -> b -> sink", "tap -> a, b -> merge -> sink", "tap -> a, b -> c -> sink",
		"tap -> a -> order -> b -> sink", "tap -> order -> a, b -> merge -> sink",
	} {
		for seed := range seedCount(10) {
			t.Run(fmt.Sprint(graph, " ", seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { checkOrder(t, graph, seed, 8) })
			})
		}
	}
}

// checkOrder sends records to an ordered sink through roles whose handlers delay, fail and drop them, with the given
// number of node crashes.
func checkOrder(t *testing.T, graph string, seed uint64, crashes int) {
	const n = 2000
	d := &lockedRand{Rand: rand.New(rand.NewPCG(seed, 1))}
	out := &rowSink{}
	sink := sinkhandler.New(sinkhandler.Config{Sink: out})
	cl := newTestCluster(t, graph, map[string]testRole{
		"a": {handler: branchHandler("a", d)}, "b": {handler: branchHandler("b", d)}, "c": {handler: branchHandler("c", d)},
		"order": {handler: passThrough, gather: &datapath.Assembly{Order: true}},
		"merge": {handler: joinWithCommas, gather: &datapath.Assembly{}}, "sink": {sink: sink, gather: &datapath.Assembly{Order: true}},
	})
	ids := cl.twoNodesPerRole()
	for _, id := range append(ids, "sink1") {
		cl.start(id)
	}
	_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: n})
	cl.restartRandomly(ids, crashes, d)
	cl.waitForSource(done)
	last, came := -1, make(map[int]bool)
	for _, row := range out.all {
		i := numberOf(row)
		if i < last {
			t.Fatalf("%q came after %d", row, last)
		}
		last, came[i] = i, true
	}
	for i := range n {
		if !came[i] && i%30 != 7 && i%50 != 9 {
			t.Errorf("%d is lost", i)
		}
	}
}

// While an ordered role waits for one record, an upstream role expands each later, small record into a large one. The
// tap must stop, although it holds little memory itself.
func TestOrderStopsTheTapForAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, size, memory, capacity = 2000, 64 << 10, 4 << 20, 4
		first := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if time.Sleep(50 * time.Millisecond); r.ID.Seq == 0 {
				time.Sleep(time.Minute)
			}
			return e.Emit(ctx, r.Out)
		})
		grow := stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
			return e.Emit(ctx, stream.Out{Body: make([]byte, size)})
		})
		sink := sinkhandler.New(sinkhandler.Config{Sink: discardSink{}})
		cl := newTestCluster(t, "tap -> a -> b -> sink", map[string]testRole{
			"a": {handler: first, capacity: capacity}, "b": {handler: grow, capacity: capacity}, "sink": {sink: sink, gather: &datapath.Assembly{Order: true}},
		})
		ofTap := cl.budget
		for _, id := range []topology.NodeID{"a1", "sink1", "b1"} {
			cl.budget = datapath.NewBudget(memory)
			cl.start(id)
		}
		_, done := cl.rig.source(cl.tap, ofTap, &numberedReader{n: n})
		time.Sleep(50 * time.Second)
		if held := cl.budget.Held(); held < memory || held > 2*memory { // records that already had credit still arrive
			t.Errorf("b holds %d KiB of %d", held>>10, memory>>10)
		}
		cl.waitForSource(done)
		if got := sink.Stats().Records; got != n {
			t.Errorf("%d of %d records have arrived", got, n)
		}
	})
}
