package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

// A pending chunk whose records all moved, on a link that ends before it is written, pins no memory.
func TestPendingChunkOfMovedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(0)
		o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: b})
		edge := topology.Edge{From: "a", To: "m"}
		owners := func(id topology.NodeID) map[topology.Edge]topology.Route {
			var ow topology.Owners
			for i := range ow {
				ow[i] = id
			}
			return map[topology.Edge]topology.Route{edge: {Key: topology.Key{Kind: topology.KeyFork}, Owners: &ow, Trail: topology.Trail{Way: 1, For: "m"}}}
		}
		o.Route(owners("m1"))
		o.Revise([]topology.Edge{edge}, "")
		e := o.edge(edge)
		mk := func(id topology.NodeID) *Sender {
			return &Sender{o: o, e: e, peer: id, wake: make(chan struct{}, 1), limit: 100}
		}
		s1, s2 := mk("m1"), mk("m2")
		o.connect(s1, 3)
		sl := b.slabs.get(1, &group{slabs: &b.slabs}, 0)
		it := item{parent: parent{t: &sl.trees[0]}, at: place{of: rootTrail, last: true}}
		it.rec.Body, it.rec.Attempt, it.rec.Path = []byte("x"), 1, 7
		if err := o.emit(context.Background(), []item{it}); err != nil {
			t.Fatal(err)
		}
		o.connect(s2, 3)
		o.Route(owners("m2"))
		o.disconnect(s1, true)
		// m2 acks
		c, _, _ := s2.takePending(nil)
		s2.wrote(c, 0)
		o.mu.Lock()
		s2.taken = 1
		s2.free(struct{ Lo, Hi uint64 }{0, 1}, time.Now(), nil)
		o.mu.Unlock()
		if b.Held() != 0 {
			t.Errorf("%d bytes are held when all is acked", b.Held())
		}
	})
}

// The dead letters of a role may be forked and merged.
func TestDeadLettersAreForked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &rows{}
		bad := Each(func(ctx context.Context, r Record, e Emitter) error {
			if numberOf(string(r.Body))%3 == 0 {
				return Poison(fmt.Errorf("bad"))
			}
			return e.Emit(ctx, Out{Body: r.Body})
		})
		end := NewSinkHandler(SinkHandlerConfig{Sink: out})
		m := newTeam(t, "tap -> f -> good; f.dead -> a, b -> merge -> sink", map[string]role{
			"f": {handler: bad}, "a": {handler: pass}, "b": {handler: pass}, "merge": {handler: join, gather: &Gather{}},
			"sink": {sink: end}, "good": {sink: NewSinkHandler(SinkHandlerConfig{Sink: newMemory()})},
		})
		for _, name := range m.p.Graph.Roles() {
			if name != "tap" {
				m.start(topology.NodeID(name + "1"))
			}
		}
		_, done := m.r.source(m.tap, m.budget, &numbers{n: 30})
		m.finish(done)
		if len(out.all) != 10 {
			t.Errorf("%d rows, want 10: %q %q", len(out.all), out.all, m.dead.all())
		}
	})
}

// A part that comes when its root is acked holds nothing up.
func TestLatePartOfAnAckedRoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n atomic.Int32
		slowOnce := Each(func(ctx context.Context, r Record, e Emitter) error {
			if n.Add(1) == 1 {
				time.Sleep(3 * time.Second)
			}
			return e.Emit(ctx, Out{Body: r.Body})
		})
		m, _ := newFork(t, slowOnce, Gather{}, "a", "b", "merge", "sink")
		_, done := m.r.source(m.tap, m.budget, &numbers{n: 1})
		time.Sleep(time.Second)
		m.nodes["b1"].links[0].cut()
		for _, e := range m.p.Graph.Out("tap") {
			if e.To == "b" {
				m.r.linkOf("n0", m.tap, e, m.nodes["b1"].in, "b1")
			}
		}
		<-done
		time.Sleep(time.Minute)
		for _, st := range m.nodes["b1"].out.Stats() {
			if st.Inflight > 0 {
				t.Errorf("%d records of b are never acked", st.Inflight)
			}
		}
		m.r.stop()
	})
}

// What a handler made of the good lines of a record goes on, beside the dead letter of the bad ones.
func TestSomeLinesArePoison(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, g := range []*Gather{nil, {Order: true}} {
			out := &rows{}
			h := Each(func(ctx context.Context, r Record, e Emitter) error {
				if err := e.Emit(ctx, Out{Body: r.Body}); err != nil {
					return err
				}
				return PoisonLines(fmt.Errorf("line"), []byte("l"), "1")
			})
			m := newTeam(t, "tap -> a -> sink", map[string]role{"a": {handler: h}, "sink": {sink: NewSinkHandler(SinkHandlerConfig{Sink: out}), gather: g}})
			m.start("a1")
			m.start("sink1")
			_, done := m.r.source(m.tap, m.budget, &numbers{n: 5})
			m.finish(done)
			if len(out.all) != 5 || len(m.dead.letters) != 5 {
				t.Errorf("%d rows and %d dead letters of 5 records", len(out.all), len(m.dead.letters))
			}
		}
	})
}

// A dead letter leaves a tombstone for an order, and goes to port dead too. Between these two, send: split does not choose.
func TestLetterOfASplit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bad := &rows{}
		m, _ := newMarking(t, "tap -> f -> a, b -> order -> sink; f.dead -> bad", map[string]role{
			"f":   {handler: Each(func(context.Context, Record, Emitter) error { return Poison(errors.New("bad")) })},
			"bad": {sink: NewSinkHandler(SinkHandlerConfig{Sink: bad})},
		})
		m.startAll()
		m.nodes["f1"].out.Revise(m.p.Graph.Out("f"), topology.SendSplit)
		m.finish(m.read(1, &numbers{n: 5}))
		if len(bad.all) != 5 {
			t.Errorf("%d of 5 letters", len(bad.all))
		}
	})
}

// A merge stops the run, though the link of the first part has ended.
func TestMergeStopsTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		broken := Each(func(context.Context, Record, Emitter) error {
			time.Sleep(5 * time.Second)
			return &ConfigError{Err: errors.New("no such program")}
		})
		m, _ := newMarking(t, "tap -> a, b -> merge -> sink", map[string]role{"merge": {handler: broken, gather: &Gather{}}})
		defer m.r.stop()
		m.startAll()
		m.read(1, &numbers{n: 1})
		time.Sleep(time.Second)
		m.kill("a1")
		m.start("a1")
		time.Sleep(time.Minute)
		if len(m.r.failed) == 0 {
			t.Error("the run goes on")
		}
	})
}

// Two orders are done with both outputs of a record, and lose their memory. The first output comes again to one of them, and the second
// to the other. So no output is acked whole, and the role that made them does not learn that the orders are done.
func TestAcksLostCrosswise(t *testing.T) {
	detours := func(output byte) role {
		return role{handler: Each(func(ctx context.Context, r Record, e Emitter) error {
			if r.Body[0] == output {
				r.Port = "side"
			}
			return e.Emit(ctx, r.Out)
		})}
	}
	for _, middle := range []string{"f -> x, y", "f -> b, c -> merge, inner; merge -> x; inner -> y"} {
		t.Run(middle, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				left, right, passes := &rows{}, &rows{}, role{handler: pass}
				m, _ := newMarking(t, "tap -> g -> a -> "+middle+"; x.side -> p; y.side -> q; x, p -> left; y, q -> right; g -> log", map[string]role{
					"a": gives(Out{Body: []byte("1")}, Out{Body: []byte("2")}), "x": detours('1'), "y": detours('2'),
					"f": passes, "b": passes, "c": passes, "p": passes, "q": passes,
					"left": writes(left, &Gather{Order: true}), "right": writes(right, &Gather{Order: true}), "log": writes(nothing{}, nil),
				})
				restart := func(ids ...topology.NodeID) {
					for _, id := range ids {
						if m.nodes[id] != nil {
							m.kill(id)
							m.start(id)
						}
					}
					time.Sleep(100 * time.Millisecond) // virtual: all that can be acked is
				}
				m.startAll()
				m.nodes["log1"].in.Pause(true)
				done := m.read(1, &numbers{n: 1})
				restart()
				m.nodes["p1"].in.Pause(true)
				m.nodes["q1"].in.Pause(true)
				restart("merge1", "inner1", "g1", "log1")
				restart("merge1", "inner1", "left1", "right1", "p1", "q1")
				m.finish(done)
				if len(left.all) != 2 || len(right.all) != 2 {
					t.Errorf("rows %q and %q", left.all, right.all)
				}
			})
		})
	}
}

// The node before an order dies, and the records that it had are suspects. The order waits for these, so new records must not slow them down.
func TestSuspectsBeforeAnOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		program := make(chan struct{}, 1) // it works on one record at a time
		m, out := newMarking(t, "tap -> a -> order -> sink", map[string]role{"a": {capacity: 64,
			handler: Each(func(ctx context.Context, r Record, e Emitter) error {
				if program <- struct{}{}; ctx.Err() == nil {
					time.Sleep(20 * time.Millisecond) // virtual: 50 records a second
				}
				<-program
				return e.Emit(ctx, r.Out)
			})}})
		rowsAfter := func(d time.Duration) int {
			time.Sleep(d) // virtual
			out.mu.Lock()
			defer out.mu.Unlock()
			return len(out.all)
		}
		m.startAll()
		done := m.read(1, &numbers{n: 2000})
		before := rowsAfter(5 * time.Second)
		m.kill("a1")
		m.start("a1")
		if n := rowsAfter(8*time.Second) - before; n < 300 {
			t.Errorf("%d rows came in the time for 400", n)
		}
		m.finish(done)
	})
}

// A role numbers its attempts, and dies when one of two copies has reached the order. Both rows must be of the second attempt.
func TestCopiesOfOneAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		stamps := Each(func(ctx context.Context, _ Record, e Emitter) error {
			return e.Emit(ctx, Out{Body: fmt.Append(nil, attempts.Add(1))})
		})
		m, out := newMarking(t, "tap -> f -> a, b -> order -> sink", map[string]role{"f": {handler: stamps}, "a": {handler: pass}, "b": {handler: pass}})
		m.startAll()
		m.nodes["b1"].in.Pause(true)
		done := m.read(1, &numbers{n: 1})
		time.Sleep(50 * time.Millisecond) // virtual: the first attempt passes a
		m.nodes["a1"].in.Pause(true)
		m.kill("f1")
		m.kill("b1")
		m.start("b1")
		m.start("f1")
		time.Sleep(500 * time.Millisecond) // virtual: the second attempt passes b
		m.nodes["a1"].in.Pause(false)
		m.finish(done)
		if !slices.Equal(out.all, []string{"2", "2"}) {
			t.Errorf("rows %q", out.all)
		}
	})
}

// One way stands still for a while. The tombstones by the other way must not wait for a role without a node, which no record needs.
func TestIdleRoleBesideASlowWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newMarking(t, "tap -> g -> f -> b -> order -> sink; f.side -> a -> order; f -> x -> right",
			map[string]role{"g": gives(Out{}, Out{}), "f": {handler: pass}, "b": {handler: pass}, "x": {handler: pass},
				"right": writes(nothing{}, &Gather{Order: true})})
		m.startAll("a")
		m.nodes["right1"].in.Pause(true)
		done := m.read(1, &numbers{n: 1})
		time.Sleep(2 * besideAfter) // virtual
		m.nodes["right1"].in.Pause(false)
		m.finish(done)
	})
}

// Two records of one key are orphans. The first is handled, and then their node dies. The second must not go to the
// next node alone: it would overtake the first.
func TestKeyedOrphansLeaveNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var got []uint64
		notes := Each(func(ctx context.Context, r Record, e Emitter) error {
			mu.Lock()
			got = append(got, r.ID.Seq)
			mu.Unlock()
			return e.Emit(ctx, r.Out)
		})
		hangsAtSecond := Each(func(ctx context.Context, r Record, e Emitter) error {
			if r.ID.Seq == 1 {
				<-ctx.Done()
			}
			return e.Emit(ctx, r.Out)
		})
		oneKey := gives(Out{Body: []byte("key")})
		oneKey.gather = &Gather{Order: true}
		m, _ := newMarking(t, "tap -> g -> f -> a -> order -> sink", map[string]role{"g": {handler: pass}, "f": oneKey, "a": {handler: hangsAtSecond}})
		m.startAll()
		m.nodes["sink1"].in.Pause(true)
		done := m.read(1, &numbers{n: 2})
		time.Sleep(time.Second / 2) // virtual: a has both
		m.kill("g1")
		time.Sleep(2 * lookEvery) // virtual: f looks for orphans
		m.kill("a1")
		m.roles["a"] = role{handler: notes}
		m.start("a1")
		m.start("g1")
		m.nodes["sink1"].in.Pause(false)
		m.finish(done)
		if got[0] != 0 {
			t.Errorf("the next node got the records %v", got)
		}
	})
}
