package stream

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/topology"
)

// mortal is a role on nodes that die and start again.
type mortal struct {
	r       *rig
	tap     *Outlet
	sink    *Inlet
	budget  *Budget
	handler func(node topology.NodeID, kill func()) Handler
	letters graves
	delay   time.Duration // from a death to the next start

	mu     sync.Mutex
	deaths int
	kills  map[topology.NodeID]func()
}

// live runs a node until it is killed, over and over.
func (m *mortal) live(node topology.NodeID) {
	for m.r.ctx.Err() == nil {
		ctx, die := context.WithCancel(m.r.ctx)
		mid := m.r.outlet("map", m.budget, "", "sink")
		down := m.r.linkFrom(node, mid, "map", "sink", m.sink, "n9")
		var up *liveLink
		kill := func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			if ctx.Err() == nil {
				m.deaths++
				up.cut() // first: nothing that it says is heard any more
				down.cut()
				die()
			}
		}
		in := NewInlet(InletConfig{
			Role: "map", Handler: m.handler(node, kill), Outlet: mid, Budget: m.budget, Capacity: 50,
			Dead: m.letters.Dead, Log: slog.New(slog.DiscardHandler),
		})
		m.mu.Lock()
		up = m.r.link(m.tap, "tap", "map", in, node)
		m.kills[node] = kill
		m.mu.Unlock()
		_ = in.Run(ctx)
		die()
		time.Sleep(m.delay)
	}
}

func newMortal(t *testing.T, nodes int, handler func(topology.NodeID, func()) Handler) (*mortal, *memory) {
	m := &mortal{
		r: newRig(t), budget: NewBudget(0), handler: handler, delay: 500 * time.Millisecond,
		kills: make(map[topology.NodeID]func()),
	}
	m.tap = m.r.outlet("tap", m.budget, "", "map")
	store := newMemory()
	m.sink, _ = m.r.sink("sink", store)
	for i := range nodes {
		m.r.group.Go(func() { m.live(topology.NodeID(fmt.Sprint("n", i))) })
	}
	synctest.Wait()
	return m, store
}

// A record that kills each node that takes it, before the node can say that it took the record, is a dead letter after
// three deaths in which it was the only suspect, and two before at most. All others arrive.
func TestKillersAreCondemned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		killer := func(body string) bool { return strings.HasSuffix(body, "777") }
		var mu sync.Mutex
		killed := map[string]int{}
		m, store := newMortal(t, 4, func(_ topology.NodeID, kill func()) Handler {
			return Each(func(ctx context.Context, rec Record, e Emitter) error {
				time.Sleep(time.Millisecond)
				if ctx.Err() != nil {
					return ctx.Err()
				}
				if killer(string(rec.Body)) {
					mu.Lock()
					killed[string(rec.Body)]++
					mu.Unlock()
					kill()
					return nil
				}
				return e.Emit(ctx, rec.Out)
			})
		})
		const n = 5000
		_, done := m.r.source(m.tap, m.budget, &numbers{n: n})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if len(m.letters.letters) < 5 || len(store.bodies) != n-5 {
			t.Errorf("%d letters and %d records of %d, of which 5 kill: %q", len(m.letters.letters), len(store.bodies), n, m.letters.all())
		}
		for _, l := range m.letters.letters {
			if !killer(string(l.Record.Body)) || l.Record.Attempt != 4 {
				t.Errorf("%s is a letter, at attempt %d: %s", l.Record.Body, l.Record.Attempt, l.Reason)
			}
		}
		for body, times := range killed {
			if times > 5 {
				t.Errorf("%s killed %d nodes, want 5 at most", body, times)
			}
		}
		if st := m.tap.Stats()[0]; st.Suspects != 0 || st.Inflight != 0 {
			t.Errorf("at the end %+v", st)
		}
		m.r.stop()
	})
}

// A record that kills nodes for good is a dead letter as soon as it is sure that the nodes do not come back.
func TestKillerOfNodesThatStayAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, store := newMortal(t, 6, func(_ topology.NodeID, kill func()) Handler {
			return Each(func(ctx context.Context, rec Record, e Emitter) error {
				if strings.HasSuffix(string(rec.Body), " 7") {
					kill()
					return nil
				}
				return e.Emit(ctx, rec.Out)
			})
		})
		m.delay = 24 * time.Hour
		start := time.Now()
		_, done := m.r.source(m.tap, m.budget, &numbers{n: 100})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); m.deaths > 5 || took > steadyFor+time.Second {
			t.Errorf("%d nodes died, and the end came after %v", m.deaths, took)
		}
		if len(m.letters.letters) != 1 || len(store.bodies) != 99 {
			t.Errorf("%d letters and %d records of 100, of which one kills", len(m.letters.letters), len(store.bodies))
		}
		m.r.stop()
	})
}

// Nodes that die by chance condemn no record, and ordinary records do not wait for suspects. DESIGN.md says which
// chance remains.
func TestInnocentsAreSpared(t *testing.T) {
	tier.In(t, tier.E2E)
	for slow, every := range map[time.Duration]time.Duration{
		time.Millisecond: 50 * time.Millisecond, 30 * time.Millisecond: 2 * time.Second, 500 * time.Millisecond: 8 * time.Second,
	} {
		t.Run(slow.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, store := newMortal(t, 4, func(_ topology.NodeID, _ func()) Handler {
					return Each(func(ctx context.Context, rec Record, e Emitter) error {
						time.Sleep(slow)
						return e.Emit(ctx, rec.Out)
					})
				})
				m.delay = every / 4
				n := int(15 * every * 4 * 50 / slow / 2) // 15 deaths at half speed
				s, done := m.r.source(m.tap, m.budget, &numbers{n: n})
				rng := rand.New(rand.NewPCG(1, 2))
				most := 0
				for ended := false; !ended; {
					select {
					case err := <-done:
						if err != nil {
							t.Fatal(err)
						}
						ended = true
					case <-time.After(every):
						m.mu.Lock()
						kill := m.kills[topology.NodeID(fmt.Sprint("n", rng.IntN(4)))]
						m.mu.Unlock()
						kill()
						most = max(most, m.tap.Stats()[0].Suspects)
					}
				}
				if len(m.letters.letters) > 0 || m.deaths < 4 || most == 0 {
					t.Errorf("%d deaths, %d suspects at once, letters %q; want none", m.deaths, most, m.letters.all())
				}
				t.Logf("%d records, %d deaths, at most %d suspects", s.Stats().Read, m.deaths, most)
				store.check(t, n, same)
				m.r.stop()
			})
		})
	}
}

// Links to nodes that live condemn no record when they break: neither one after the other nor all at about the same
// time, as when the tap is cut off.
func TestBrokenLinksCondemnNobody(t *testing.T) {
	for name, at := range map[string]struct{ apart, away time.Duration }{
		"one by one": {apart: time.Second, away: time.Second}, "all": {apart: 30 * time.Millisecond, away: 7 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				b := NewBudget(0)
				tap, mid := r.outlet("tap", b, "", "map"), r.outlet("map", b, "", "sink")
				store := newMemory()
				sink, _ := r.sink("sink", store)
				r.link(mid, "map", "sink", sink, "n9")
				slow := Each(func(ctx context.Context, rec Record, e Emitter) error {
					select {
					case <-time.After(10 * time.Second):
					case <-ctx.Done():
						return ctx.Err()
					}
					return e.Emit(ctx, rec.Out)
				})
				var letters graves
				var ins []*Inlet
				for range 5 {
					ins = append(ins, r.inlet(InletConfig{Role: "map", Handler: slow, Outlet: mid, Budget: b, Dead: letters.Dead}))
				}
				_, done := r.source(tap, b, &numbers{n: 1})
				again := func(i int) {
					node := topology.NodeID(fmt.Sprint("n", i))
					l := r.link(tap, "tap", "map", ins[i], node)
					for round := range 4 {
						time.Sleep(at.away + time.Duration(i)*at.apart)
						l.cut()
						<-l.drained
						time.Sleep(at.away + time.Duration(len(ins)-i)*at.apart*time.Duration(min(round, 1)))
						l = r.link(tap, "tap", "map", ins[i], node)
					}
				}
				for i := range ins {
					r.group.Go(func() { again(i) })
				}
				if err := <-done; err != nil {
					t.Error(err)
				}
				if all := letters.all(); len(all) > 0 {
					t.Errorf("letters %q", all)
				}
				store.check(t, 1, same)
				r.stop()
			})
		})
	}
}

// A link that its peer ends in good order is no death: its records go to others at once.
func TestEndedLinkBlamesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		release := make(chan struct{})
		stuck := Each(func(ctx context.Context, _ Record, _ Emitter) error { hang(ctx, release); return ctx.Err() })
		ctx, end := context.WithCancel(r.ctx)
		in := NewInlet(InletConfig{Role: "map", Handler: stuck, Budget: b, Capacity: 10, Log: slog.New(slog.DiscardHandler)})
		r.group.Go(func() { _ = in.Run(ctx) })
		l := r.linkServed(ctx, "n0", tap, topology.Edge{From: "tap", To: "map"}, in, "n1")
		_, done := r.source(tap, b, &numbers{n: 100})
		time.Sleep(time.Second)
		end()
		<-l.drained
		if st := tap.Stats()[0]; st.Suspects != 0 || st.Acked != 0 {
			t.Errorf("after a link that its peer ended: %+v, want no suspects and no acks", st)
		}
		close(release)
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: stuck, Budget: b}), "n2")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		r.stop()
	})
}

// The thousands of suspects of a sink do not take an fsync each.
func TestManySuspectsAreQuick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		m := newMemory()
		var links []*liveLink
		for i := range 2 {
			h := NewSinkHandler(SinkHandlerConfig{Sink: m})
			slow := whole(func(ctx context.Context, b *Batch) error {
				time.Sleep(5 * time.Millisecond) // an fsync
				return h.Handle(ctx, b)
			})
			in := r.inlet(InletConfig{Role: "sink", Handler: slow, Serial: true, OnLowWater: h.ForgetBelow, Budget: b})
			links = append(links, r.link(tap, "tap", "sink", in, topology.NodeID(fmt.Sprint("n", i))))
		}
		_, done := r.source(tap, b, &numbers{n: 100_000})
		for inHand := uint64(0); inHand < 1000; time.Sleep(time.Millisecond) {
			tap.mu.Lock()
			inHand = 0
			for _, s := range tap.edges[0].senders {
				if s.peer == "n0" {
					inHand = s.taken - s.win.base
				}
			}
			tap.mu.Unlock()
		}
		links[0].cut()
		<-links[0].drained
		suspects := tap.Stats()[0].Suspects
		start := time.Now()
		for tap.Stats()[0].Suspects > 0 {
			time.Sleep(time.Millisecond)
		}
		// A hundred rounds, each of one Write, or of two where it comes during one; alone they take 20 s.
		if took := time.Since(start); suspects < 1000 || took > 2*time.Second {
			t.Errorf("%d suspects took %v, want two seconds at most", suspects, took)
		} else {
			t.Logf("%d suspects took %v", suspects, took)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		m.check(t, 100_000, same)
		r.stop()
	})
}

// Isolated suspects have a node each, as many at once as there are nodes. A tap that is cut off from all nodes for a
// moment, and again while its suspects are on their way, goes on soon.
func TestIsolatedSuspectIsAloneOnItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, takes = 3, time.Second
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		slow := Each(func(context.Context, Record, Emitter) error { time.Sleep(takes); return nil })
		var ins [nodes]*Inlet
		var links [nodes]*liveLink
		for i := range ins {
			ins[i] = r.inlet(InletConfig{Role: "map", Handler: slow, Budget: b, Capacity: 60}) // for enough that go alone
			links[i] = r.link(tap, "tap", "map", ins[i], topology.NodeID(fmt.Sprint("n", i)))
		}
		_, done := r.source(tap, b, &numbers{n: 500})
		for range 2 {
			time.Sleep(takes * 3 / 2)
			for _, l := range links {
				l.cut()
			}
			for i := range links {
				<-links[i].drained
				links[i] = r.link(tap, "tap", "map", ins[i], topology.NodeID(fmt.Sprint("n", i)))
			}
		}
		lonely, start := 0, time.Now()
		for tap.Stats()[0].Suspects > 0 {
			tap.mu.Lock()
			waiting := 0
			for _, u := range tap.edges[0].quarantine.waiting {
				if u.suspicion.level == isolated {
					waiting++
				}
			}
			lonely = max(lonely, waiting)
			for _, s := range tap.edges[0].senders {
				for seq := s.win.base; seq < s.win.next; seq++ {
					sl := s.win.at(seq)
					if x := sl.suspicion; x != nil && x.level == isolated && !sl.handled && s.suspects.count > 1 {
						t.Errorf("at %v an isolated suspect is on %s with %d others", time.Since(start), s.peer, s.suspects.count-1)
					}
				}
			}
			tap.mu.Unlock()
			time.Sleep(time.Millisecond)
		}
		// Before and after the isolated ones are the others: suspectsSingly of these have suspectPauseBusy each.
		if took, most := time.Since(start), 30*time.Second+time.Duration(lonely)*takes/nodes; lonely < 50 || took > most {
			t.Errorf("with %d isolated suspects it took %v, want %v at most", lonely, took, most)
		} else {
			t.Logf("with %d isolated suspects it took %v", lonely, took)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		r.stop()
	})
}
