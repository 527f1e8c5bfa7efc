package stream

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream/wire"
	"weir/topology"
)

// What merges and orders do with records that are too large, refused or forged.

// The parts of a fork together are larger than a record may be. So their letter cannot leave by the port dead, and the node keeps it.
func TestLetterOfLargeParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := gives(Out{Body: make([]byte, RecordBytesMax*6/10)})
		m, _ := newMarking(t, "tap -> a, b -> merge -> sink; merge.dead -> log", map[string]role{"a": large, "b": large, "log": writes(nothing{}, nil)})
		m.startAll()
		m.finish(m.read(1, &numbers{n: 1}))
		if len(m.dead.letters) != 1 {
			t.Errorf("%d letters", len(m.dead.letters))
		}
	})
}

// A handler makes too much of a record, and ignores the error. The record must not be acked with a part of its outputs.
func TestAmplificationIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		careless := Each(func(ctx context.Context, _ Record, e Emitter) error {
			for range 20 {
				_ = e.Emit(ctx, Out{Body: make([]byte, RecordBytesMax)})
			}
			return nil
		})
		m, out := newMarking(t, "tap -> a -> order -> sink", map[string]role{"a": {handler: careless}})
		m.startAll()
		m.finish(m.read(1, &numbers{n: 1}))
		if len(out.all) > 0 || len(m.dead.letters) != 1 || !strings.HasPrefix(m.dead.letters[0].Reason, "amplification") {
			t.Errorf("%d rows, %d letters", len(out.all), len(m.dead.letters))
		}
	})
}

// picky is a sink that refuses record 7. Its first Write without that record fails.
type picky struct {
	rows
	failed atomic.Bool
}

func (s *picky) Write(ctx context.Context, rs []Record, seen Seen) error {
	if slices.ContainsFunc(rs, func(r Record) bool { return r.ID.Seq == 7 }) {
		return Poison(errors.New("bad"))
	}
	if !s.failed.Swap(true) {
		return errors.New("once")
	}
	return s.rows.Write(ctx, rs, seen)
}

// A Write fails while a sink looks for the record that it refuses. The later records must not overtake those of that Write, nor fail with them.
func TestOrderWhileBisecting(t *testing.T) {
	for attempts, want := range map[int][]int{3: {0, 1, 2, 3, 4, 5, 6}, 1: {4, 5, 6}} {
		synctest.Test(t, func(t *testing.T) {
			out := &picky{}
			m, _ := newMarking(t, "tap -> a -> sink", map[string]role{"a": {handler: slowAt(0)}, "sink": writes(out, &Gather{Order: true})})
			m.attempts = attempts
			m.startAll()
			m.finish(m.read(1, &numbers{n: 8}))
			if got := numbersOf(&out.rows, 0, 8); !slices.Equal(got, want) {
				t.Errorf("with %d attempts the sink has %v", attempts, got)
			}
		})
	}
}

// A stopped lossy branch has one record that is larger than the tap's share of the memory. The tap reads on for its order.
func TestLossyBesideAnOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newMarking(t, "tap -> sink, log", map[string]role{"sink": writes(nothing{}, &Gather{Order: true}), "log": writes(nothing{}, nil)})
		m.tap.cfg.Share = 1
		m.startAll()
		synctest.Wait()
		routes := m.routes("tap")
		routes[topology.Edge{From: "tap", To: "log"}] = topology.Route{Lossy: topology.LossyNewest}
		m.tap.Route(routes)
		m.tap.Revise(m.p.Graph.Out("tap"), "")
		m.nodes["log1"].in.Pause(true)
		m.finish(m.read(1, &numbers{n: 3}))
	})
}

// The race detector judges this test.
func TestNackDuringAChange(t *testing.T) {
	failsOnce := Each(func(_ context.Context, r Record, _ Emitter) error {
		if r.Attempt == 1 {
			return errors.New("once")
		}
		return nil
	})
	m, _ := newMarking(t, "tap -> a -> sink", map[string]role{"a": {handler: failsOnce}})
	m.startAll()
	done := m.read(1, &numbers{n: 500})
	for len(done) == 0 {
		m.tap.Revise(m.p.Graph.Out("tap"), "")
		time.Sleep(50 * time.Microsecond) // between two changes
	}
	m.finish(done)
}

// forge puts a record on the first link of the tap, as a peer may.
func (m *team) forge(r wire.Record) {
	synctest.Wait()
	defer synctest.Wait()
	m.tap.mu.Lock()
	defer m.tap.mu.Unlock()
	if e := m.tap.edges[0]; len(e.senders) > 0 { // the last record may have ended the link
		r.Keyed = e.keyed != nil
		e.senders[0].place(&r, parent{t: &tree{left: 9, slab: &slab{owner: &group{}}}}, wire.RecordBytes(&r))
	}
}

// A peer sends one record of each of many generations, far ahead of its turn.
func TestRingsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newMarking(t, "tap -> order -> sink", nil)
		m.startAll()
		defer m.r.stop()
		for gen := range uint64(5) {
			m.forge(wire.Record{Source: 1, Gen: gen, Seq: ringMax - 1, Attempt: 1, Trail: rootTrail})
		}
		places := 0
		for _, q := range m.nodes["order1"].in.gather.sources {
			places += cap(q.ring)
		}
		if places > ringMax {
			t.Errorf("the rings have %d places for 5 records", places)
		}
	})
}

// FuzzForgedTrails has a peer send three records with any trails. No node may panic.
func FuzzForgedTrails(f *testing.F) {
	graphs := []string{"tap -> a -> order -> sink", "tap -> order -> sink", "tap -> merge, a; a -> merge -> order -> sink",
		"tap -> f -> a, b -> merge -> order -> sink"}
	for graph := range graphs {
		for _, t := range []trail{{trailOuter}, slices.Clip(trail{trailOuter}.fork(1))} {
			f.Add(uint8(graph), true, uint8(1), []byte(t.step(0, false)), []byte(t.step(1, true)), []byte{})
		}
	}
	f.Add(uint8(0), false, uint8(1), make([]byte, 2<<10), []byte{}, []byte{}) // one more step makes it too long
	f.Fuzz(func(t *testing.T, graph uint8, suspect bool, attempt uint8, a, b, c []byte) {
		synctest.Test(t, func(t *testing.T) {
			m, _ := newMarking(t, graphs[int(graph)%len(graphs)], nil)
			m.startAll()
			defer m.r.stop()
			for _, trail := range [][]byte{a, b, c} {
				m.forge(wire.Record{Source: 1, Suspect: suspect, Attempt: uint64(attempt), Trail: trail})
			}
			time.Sleep(5 * time.Second) // virtual: the senders look, and send their tombstones
		})
	})
}

// A link breaks as its sender says that all records of the next batch are cancelled. Nothing else would free that batch.
func TestCancelledBatchIsFreed(t *testing.T) {
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: NewBudget(0)})
	o.Revise([]topology.Edge{{From: "a", To: "b"}}, "")
	conn, _ := net.Pipe()
	conn.Close()
	s := &Sender{o: o, e: o.edges[0], conn: conn, out: &outflow{conn: conn}}
	s.balancer = linkBalancer{link: s, edge: &s.e.balancer}
	s.e.health.linked(s)
	s.place(&wire.Record{Attempt: 1}, parent{t: new(tree)}, 0)
	s.cancel(0)
	err := s.write(t.Context())
	if o.disconnect(s, false); err == nil || o.cfg.Budget.Held() != 0 {
		t.Errorf("%d bytes are held after %v", o.cfg.Budget.Held(), err)
	}
}

// Each put is a generation. A merge with a timeout must not remember the forks of all of them.
func TestShortGenerationsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newMarking(t, "tap -> a, b -> merge -> sink", map[string]role{"merge": {handler: join, gather: &Gather{Timeout: time.Minute}}})
		m.startAll()
		for gen := range uint64(100) {
			<-m.read(gen, &numbers{n: 10})
		}
		time.Sleep(time.Minute) // virtual: the next mark has the merge forget
		m.finish(m.read(100, &numbers{n: 1}))
		if n := len(m.nodes["merge1"].in.gather.groups); n > 10 {
			t.Errorf("it has %d groups", n)
		}
	})
}

// The same holds for forks that timed out.
func TestTimedOutForksAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		late := Each(func(context.Context, Record, Emitter) error {
			time.Sleep(2 * time.Second) // virtual: longer than the timeout
			return nil
		})
		m, _ := newMarking(t, "tap -> a, b -> merge -> sink",
			map[string]role{"b": {handler: late, capacity: 64}, "merge": {handler: join, gather: &Gather{Any: true, Timeout: time.Second}}})
		m.startAll()
		for gen := range uint64(10) {
			m.read(gen, &numbers{n: 1})
			time.Sleep(100 * time.Millisecond) // virtual: all of them end within a second
		}
		time.Sleep(time.Minute) // virtual: the next mark has the merge forget
		m.finish(m.read(100, &numbers{n: 1}))
		if n := len(m.nodes["merge1"].in.gather.groups); n > 1 {
			t.Errorf("it has %d groups", n)
		}
	})
}

// A generation has no mark yet, and older ones have all places for marks. A part of its merged fork comes again, and must not time out.
func TestNewGenerationIsRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, out := newMarking(t, "tap -> a, b -> merge -> sink; a -> log",
			map[string]role{"merge": {handler: join, gather: &Gather{Any: true, Timeout: time.Second / 2}}, "log": writes(nothing{}, nil)})
		m.startAll()
		for gen := range uint64(marksMax) {
			<-m.read(gen, &numbers{n: 1})
		}
		m.nodes["log1"].in.Pause(true)
		done := m.read(marksMax, &numbers{n: 1})
		time.Sleep(time.Second / 2) // virtual: the fork is merged
		m.kill("a1")
		time.Sleep(5 * time.Second) // virtual: the merge forgets what it may
		m.start("a1")
		m.nodes["log1"].in.Pause(false)
		m.finish(done)
		if got := out.all[marksMax:]; len(got) != 1 {
			t.Errorf("rows %q", got)
		}
	})
}

// A window has more gaps than a CANCEL has ranges. The frame is valid, and the sender knows that another one is needed.
func TestCancelOfManyRanges(t *testing.T) {
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: NewBudget(0)})
	o.Revise([]topology.Edge{{From: "a", To: "b"}}, "")
	s := &Sender{o: o, e: o.edges[0], win: window{parked: wire.RangesMax}}
	s.e.health.linked(s)
	for seq := range uint64(2*wire.RangesMax + 2) {
		s.place(&wire.Record{Attempt: 1}, parent{t: new(tree)}, 0)
		if seq%2 == 1 {
			s.cancel(seq)
		}
	}
	for _, cut := range []bool{true, false} {
		c, err := wire.ParseCancel(s.appendCancel(nil)[wire.HeaderBytes:])
		if err != nil || s.cancelCut != cut || ranges(c.Seqs).has(s.win.next-1) == cut {
			t.Fatalf("%d ranges, cut %v: %v", len(c.Seqs), s.cancelCut, err)
		}
		s.cancel(s.win.base)
		s.cancel(s.win.base)
	}
}

// What comes of a block may exceed the memory, if that of each line is within the limit. A merge learns the size of the block.
func TestAmplifiedBlock(t *testing.T) {
	for graph, want := range map[string]int{"tap -> f -> a -> order -> sink": 20, "tap -> f -> a, b -> merge -> sink": 21} {
		synctest.Test(t, func(t *testing.T) {
			each := Each(func(ctx context.Context, r Record, e Emitter) error {
				fork := e.(*emitter)
				if lines, filled := fork.ForkLines(); lines != 21 || filled != 20 || fork.Branch(19) != 0 || fork.Branch(20) != 1 {
					t.Errorf("%d lines, %d filled, branches %d and %d", lines, filled, fork.Branch(19), fork.Branch(20))
				}
				for _, p := range r.Parts {
					if err := e.Emit(ctx, p.Out); err != nil {
						return err
					}
				}
				return nil
			})
			m, out := newMarking(t, graph, map[string]role{
				"f":     gives(Out{Body: []byte(strings.Repeat("x\n", 20))}),
				"a":     gives(slices.Repeat([]Out{{Body: make([]byte, 100<<10)}}, 20)...),
				"merge": {handler: each, gather: &Gather{}},
			})
			m.budget = NewBudget(1 << 20)
			m.startAll()
			m.finish(m.read(1, &numbers{n: 1}))
			if len(out.all) != want || len(m.dead.letters) > 0 {
				t.Errorf("%s: %d rows and %d letters", graph, len(out.all), len(m.dead.letters))
			}
		})
	}
}
