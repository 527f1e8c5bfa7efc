package stream

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/topology"
)

func TestOrder(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	for _, graph := range []string{
		"tap -> a -> sink", "tap -> a -> b -> sink", "tap -> a, b -> merge -> sink", "tap -> a, b -> c -> sink",
		"tap -> a -> order -> b -> sink", "tap -> order -> a, b -> merge -> sink",
	} {
		for seed := range seeds(10) {
			t.Run(fmt.Sprint(graph, " ", seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { keepsOrder(t, graph, seed, 8) })
			})
		}
	}
}

// keepsOrder sends records through roles whose handlers take their time, fail and drop, while so many nodes die, to a sink that orders.
func keepsOrder(t *testing.T, graph string, seed uint64, deaths int) {
	const n = 2000
	d := &dice{Rand: rand.New(rand.NewPCG(seed, 1))}
	out := &rows{}
	sink := NewSinkHandler(SinkHandlerConfig{Sink: out})
	m := newTeam(t, graph, map[string]role{
		"a": {handler: branch("a", d)}, "b": {handler: branch("b", d)}, "c": {handler: branch("c", d)},
		"order": {handler: pass, gather: &Gather{Order: true}},
		"merge": {handler: join, gather: &Gather{}}, "sink": {sink: sink, gather: &Gather{Order: true}},
	})
	ids := m.twoEach()
	for _, id := range append(ids, "sink1") {
		m.start(id)
	}
	_, done := m.r.source(m.tap, m.budget, &numbers{n: n})
	m.restart(ids, deaths, d)
	m.finish(done)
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

// While an order waits for one record, a role makes much of each small one behind it. The tap stops, though it holds little itself.
func TestOrderStopsTheTapForAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, size, memory, capacity = 2000, 64 << 10, 4 << 20, 4
		first := Each(func(ctx context.Context, r Record, e Emitter) error {
			if time.Sleep(50 * time.Millisecond); r.ID.Seq == 0 {
				time.Sleep(time.Minute)
			}
			return e.Emit(ctx, r.Out)
		})
		grow := Each(func(ctx context.Context, _ Record, e Emitter) error {
			return e.Emit(ctx, Out{Body: make([]byte, size)})
		})
		sink := NewSinkHandler(SinkHandlerConfig{Sink: nothing{}})
		m := newTeam(t, "tap -> a -> b -> sink", map[string]role{
			"a": {handler: first, capacity: capacity}, "b": {handler: grow, capacity: capacity}, "sink": {sink: sink, gather: &Gather{Order: true}},
		})
		ofTap := m.budget
		for _, id := range []topology.NodeID{"a1", "sink1", "b1"} {
			m.budget = NewBudget(memory)
			m.start(id)
		}
		_, done := m.r.source(m.tap, ofTap, &numbers{n: n})
		time.Sleep(50 * time.Second)
		if held := m.budget.Held(); held < memory || held > 2*memory { // what had credit still comes
			t.Errorf("b holds %d KiB of %d", held>>10, memory>>10)
		}
		m.finish(done)
		if got := sink.Stats().Records; got != n {
			t.Errorf("%d of %d records have arrived", got, n)
		}
	})
}
