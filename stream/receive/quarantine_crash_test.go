package receive

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/admission"
	"weir/stream/internal/errclass"
	"weir/stream/send"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// crashingRole is a role whose nodes crash and restart.
type crashingRole struct {
	rig          *testRig
	tap          *send.Outlet
	sink         *Inlet
	budget       *datapath.Budget
	handler      func(node topology.NodeID, kill func()) stream.Handler
	deadLetters  deadLetterStore
	restartDelay time.Duration // from a crash to the next start

	mu      sync.Mutex
	crashes int
	kills   map[topology.NodeID]func()
}

// runNode runs a node, and restarts it each time it is killed.
func (cr *crashingRole) runNode(node topology.NodeID) {
	for cr.rig.ctx.Err() == nil {
		ctx, die := context.WithCancel(cr.rig.ctx)
		mid := cr.rig.outlet("map", cr.budget, "", "sink")
		down := cr.rig.linkFrom(node, mid, "map", "sink", cr.sink, "n9")
		var up *testLink
		kill := func() {
			cr.mu.Lock()
			defer cr.mu.Unlock()
			if ctx.Err() == nil {
				cr.crashes++
				up.sever() // first, so that no further frame from the node arrives
				down.sever()
				die()
			}
		}
		in := NewInlet(InletConfig{
			Role: "map", Handler: cr.handler(node, kill), Outlet: mid, Budget: cr.budget, Capacity: 50,
			Dead: cr.deadLetters.Dead, Log: slog.New(slog.DiscardHandler),
		})
		cr.mu.Lock()
		up = cr.rig.link(cr.tap, "tap", "map", in, node)
		cr.kills[node] = kill
		cr.mu.Unlock()
		_ = in.Run(ctx)
		die()
		time.Sleep(cr.restartDelay)
	}
}

func newCrashingRole(t *testing.T, nodes int, handler func(topology.NodeID, func()) stream.Handler) (*crashingRole, *memorySink) {
	cr := &crashingRole{
		rig: newTestRig(t), budget: datapath.NewBudget(0), handler: handler, restartDelay: 500 * time.Millisecond,
		kills: make(map[topology.NodeID]func()),
	}
	cr.tap = cr.rig.outlet("tap", cr.budget, "", "map")
	store := newMemorySink()
	cr.sink, _ = cr.rig.sink("sink", store)
	for i := range nodes {
		cr.rig.group.Go(func() { cr.runNode(topology.NodeID(fmt.Sprint("n", i))) })
	}
	synctest.Wait()
	return cr, store
}

// A record crashes every node that takes it, before the node can report having taken it. It becomes a dead letter after
// three crashes in which it was the only suspect, and at most two earlier ones. All other records arrive.
func TestPoisonRecordsBecomeDeadLetters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		killer := func(body string) bool { return strings.HasSuffix(body, "777") }
		var mu sync.Mutex
		killed := map[string]int{}
		cr, store := newCrashingRole(t, 4, func(_ topology.NodeID, kill func()) stream.Handler {
			return stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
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
		_, done := cr.rig.source(cr.tap, cr.budget, &numberedReader{n: n})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if len(cr.deadLetters.stored) < 5 || len(store.bodies) != n-5 {
			t.Errorf("%d letters and %d records of %d, of which 5 kill: %q", len(cr.deadLetters.stored), len(store.bodies), n, cr.deadLetters.all())
		}
		for _, l := range cr.deadLetters.stored {
			if !killer(string(l.Record.Body)) || l.Record.Attempt != 4 {
				t.Errorf("%s is a letter, at attempt %d: %s", l.Record.Body, l.Record.Attempt, l.Reason)
			}
		}
		for body, times := range killed {
			if times > 5 {
				t.Errorf("%s killed %d nodes, want 5 at most", body, times)
			}
		}
		if st := cr.tap.Stats()[0]; st.Suspects != 0 || st.Inflight != 0 {
			t.Errorf("at the end %+v", st)
		}
		cr.rig.stop()
	})
}

// A record that takes nodes down permanently becomes a dead letter as soon as it is certain that they will not come
// back.
func TestPoisonRecordWhenNodesStayDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cr, store := newCrashingRole(t, 6, func(_ topology.NodeID, kill func()) stream.Handler {
			return stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
				if strings.HasSuffix(string(rec.Body), " 7") {
					kill()
					return nil
				}
				return e.Emit(ctx, rec.Out)
			})
		})
		cr.restartDelay = 24 * time.Hour
		start := time.Now()
		_, done := cr.rig.source(cr.tap, cr.budget, &numberedReader{n: 100})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); cr.crashes > 5 || took > linkStabilityPeriod+time.Second {
			t.Errorf("%d nodes died, and the end came after %v", cr.crashes, took)
		}
		if len(cr.deadLetters.stored) != 1 || len(store.bodies) != 99 {
			t.Errorf("%d letters and %d records of 100, of which one kills", len(cr.deadLetters.stored), len(store.bodies))
		}
		cr.rig.stop()
	})
}

// Nodes that crash at random cause no record to be declared poison, and ordinary records do not wait for suspects.
// DESIGN.md describes the remaining risk.
func TestRandomCrashesPoisonNoRecord(t *testing.T) {
	tier.In(t, tier.E2E)
	for slow, every := range map[time.Duration]time.Duration{
		time.Millisecond: 50 * time.Millisecond, 30 * time.Millisecond: 2 * time.Second, 500 * time.Millisecond: 8 * time.Second,
	} {
		t.Run(slow.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cr, store := newCrashingRole(t, 4, func(_ topology.NodeID, _ func()) stream.Handler {
					return stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
						time.Sleep(slow)
						return e.Emit(ctx, rec.Out)
					})
				})
				cr.restartDelay = every / 4
				n := int(15 * every * 4 * 50 / slow / 2) // enough for 15 crashes at half speed
				s, done := cr.rig.source(cr.tap, cr.budget, &numberedReader{n: n})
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
						cr.mu.Lock()
						kill := cr.kills[topology.NodeID(fmt.Sprint("n", rng.IntN(4)))]
						cr.mu.Unlock()
						kill()
						most = max(most, cr.tap.Stats()[0].Suspects)
					}
				}
				if len(cr.deadLetters.stored) > 0 || cr.crashes < 4 || most == 0 {
					t.Errorf("%d deaths, %d suspects at once, letters %q; want none", cr.crashes, most, cr.deadLetters.all())
				}
				t.Logf("%d records, %d deaths, at most %d suspects", s.Stats().Read, cr.crashes, most)
				store.check(t, n, identity)
				cr.rig.stop()
			})
		})
	}
}

// Broken links to live nodes cause no record to be declared poison, whether they break one after another or all
// together, as when the tap is partitioned.
func TestBrokenLinksPoisonNoRecord(t *testing.T) {
	for name, at := range map[string]struct{ apart, away time.Duration }{
		"one by one": {apart: time.Second, away: time.Second}, "all": {apart: 30 * time.Millisecond, away: 7 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestRig(t)
				b := datapath.NewBudget(0)
				tap, mid := r.outlet("tap", b, "", "map"), r.outlet("map", b, "", "sink")
				store := newMemorySink()
				sink, _ := r.sink("sink", store)
				r.link(mid, "map", "sink", sink, "n9")
				slow := stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
					select {
					case <-time.After(10 * time.Second):
					case <-ctx.Done():
						return ctx.Err()
					}
					return e.Emit(ctx, rec.Out)
				})
				var letters deadLetterStore
				var ins []*Inlet
				for range 5 {
					ins = append(ins, r.inlet(InletConfig{Role: "map", Handler: slow, Outlet: mid, Budget: b, Dead: letters.Dead}))
				}
				_, done := r.source(tap, b, &numberedReader{n: 1})
				again := func(i int) {
					node := topology.NodeID(fmt.Sprint("n", i))
					l := r.link(tap, "tap", "map", ins[i], node)
					for round := range 4 {
						time.Sleep(at.away + time.Duration(i)*at.apart)
						l.sever()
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
				store.check(t, 1, identity)
				r.stop()
			})
		})
	}
}

// A link that its peer closes gracefully is not a crash, so its records go to other nodes immediately.
func TestGracefulCloseCreatesNoSuspects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		release := make(chan struct{})
		stuck := stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			hang(ctx, release)
			return ctx.Err()
		})
		ctx, end := context.WithCancel(r.ctx)
		in := NewInlet(InletConfig{Role: "map", Handler: stuck, Budget: b, Capacity: 10, Log: slog.New(slog.DiscardHandler)})
		r.group.Go(func() { _ = in.Run(ctx) })
		l := r.linkServed(ctx, "n0", tap, topology.Edge{From: "tap", To: "map"}, in, "n1")
		_, done := r.source(tap, b, &numberedReader{n: 100})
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

// The thousands of suspects of a sink must not cost one fsync each.
func TestManySuspectsAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		m := newMemorySink()
		var links []*testLink
		var ins []*Inlet
		for i := range 2 {
			h := sinkhandler.New(sinkhandler.Config{Sink: m})
			slow := handlerFunc(func(ctx context.Context, b *stream.Batch) error {
				time.Sleep(5 * time.Millisecond) // simulates an fsync
				return h.Handle(ctx, b)
			})
			in := r.inlet(InletConfig{Role: "sink", Handler: slow, Serial: true, OnLowWater: h.ForgetBelow, Budget: b})
			ins = append(ins, in)
			links = append(links, r.link(tap, "tap", "sink", in, topology.NodeID(fmt.Sprint("n", i))))
		}
		_, done := r.source(tap, b, &numberedReader{n: 100_000})
		for ins[0].Stats().Unfinished < 1000 {
			time.Sleep(time.Millisecond)
		}
		synctest.Wait() // The sender learns that they are taken.
		links[0].sever()
		<-links[0].drained
		suspects := tap.Stats()[0].Suspects
		start := time.Now()
		for tap.Stats()[0].Suspects > 0 {
			time.Sleep(time.Millisecond)
		}
		// Expect about a hundred rounds of one Write each, or two if a round starts during a Write. One at a time, the
		// suspects would take 20 s.
		if took := time.Since(start); suspects < 1000 || took > 2*time.Second {
			t.Errorf("%d suspects took %v, want two seconds at most", suspects, took)
		} else {
			t.Logf("%d suspects took %v", suspects, took)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		m.check(t, 100_000, identity)
		r.stop()
	})
}

// A record is postponed between its crashes, as by an open breaker or a halted role. That must not clear its history.
func TestPostponedRecordRemainsSuspect(t *testing.T) {
	for name, reason := range map[string]error{"skipped": admission.ErrSkipped, "halted": errclass.ErrHalted, "busy": stream.Retry(time.Second, errors.New("busy"))} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var deliveries atomic.Int32
				cr, _ := newCrashingRole(t, 3, func(_ topology.NodeID, kill func()) stream.Handler {
					return stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
						switch n := deliveries.Add(1); {
						case n > 40: // ends the test if the quarantine does not
						case n%2 == 0:
							return reason
						default:
							kill()
						}
						return nil
					})
				})
				_, done := cr.rig.source(cr.tap, cr.budget, &numberedReader{n: 1})
				if err := <-done; err != nil {
					t.Fatal(err)
				}
				cr.rig.stop()
				if letters := cr.deadLetters.all(); len(letters) != 1 || cr.crashes > 5 {
					t.Errorf("got the dead letters %q after %d crashes, want one after at most 5", letters, cr.crashes)
				}
			})
		})
	}
}
