package receive

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// lossyOutlet returns an outlet with an edge to each of the given roles. The edge to "metrics" is lossy.
func (r *testRig) lossyOutlet(b *datapath.Budget, drops topology.Lossy, to ...string) *send.Outlet {
	o := r.outlet("tap", b, "")
	var edges []topology.Edge
	for _, role := range to {
		edges = append(edges, topology.Edge{From: "tap", To: role})
	}
	o.Route(map[topology.Edge]topology.Route{{From: "tap", To: "metrics"}: {Lossy: drops}})
	o.Revise(edges, "")
	return o
}

// distinct returns the number of distinct records that were written.
func (m *memorySink) distinct() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.bodies)
}

func edgeTo(t *testing.T, o *send.Outlet, role string) datapath.EdgeStats {
	t.Helper()
	for _, st := range o.Stats() {
		if st.Edge.To == role {
			return st
		}
	}
	t.Fatalf("no edge to %s", role)
	return datapath.EdgeStats{}
}

// While a lossy branch is paused, the other branch gets all records. Each record of the lossy branch either arrives or
// is counted as dropped.
func TestStalledLossyBranchDropsRecords(t *testing.T) {
	for _, drops := range []topology.Lossy{topology.LossyNewest, topology.LossyOldest} {
		synctest.Test(t, func(t *testing.T) {
			const records = 100_000
			r := newTestRig(t)
			b := datapath.NewBudget(0)
			tap := r.lossyOutlet(b, drops, "metrics", "sink")
			all, some := newMemorySink(), newMemorySink()
			sink, _ := r.sink("sink", all)
			metrics, h := r.sink("metrics", some)
			h.TakeLate(true)
			r.link(tap, "tap", "sink", sink, "n1")
			r.link(tap, "tap", "metrics", metrics, "n2")
			synctest.Wait()
			metrics.Pause(true)
			_, done := r.source(tap, b, &numberedReader{n: records})
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			all.check(t, records, identity)
			if st := edgeTo(t, tap, "metrics"); st.Records != records || st.Dropped == 0 || st.Inflight+int(st.Dropped) != records {
				t.Errorf("%s, paused: %d records, %d dropped, %d in flight", drops, st.Records, st.Dropped, st.Inflight)
			}
			metrics.Pause(false)
			time.Sleep(time.Second)
			synctest.Wait()
			st := edgeTo(t, tap, "metrics")
			if got := some.distinct(); st.Inflight != 0 || got+int(st.Dropped) != records {
				t.Errorf("%s: %d arrived and %d were dropped of %d, %d in flight", drops, got, st.Dropped, records, st.Inflight)
			}
			if newest := some.bodies[fmt.Sprintf("record %d", records-1)] > 0; newest != (drops == topology.LossyOldest) {
				t.Errorf("%s: the newest record has arrived: %v", drops, newest)
			}
			r.stop()
			if held := b.Held(); held != 0 {
				t.Errorf("%s: %d bytes held in the end", drops, held)
			}
		})
	}
}

// The records on a lossy link that breaks are dropped, and are not redelivered. Records that had no link yet go to the
// next one.
func TestBrokenLossyLinkDropsItsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.lossyOutlet(b, topology.LossyNewest, "metrics", "sink")
		r.link(tap, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: discardHandler, Budget: b}), "n1")
		hung := r.inlet(InletConfig{Role: "metrics", Budget: b, Capacity: 8,
			Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error { <-ctx.Done(); return ctx.Err() })})
		l := r.link(tap, "tap", "metrics", hung, "n2")
		synctest.Wait()
		_, done := r.source(tap, b, &numberedReader{n: 1000})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if st := edgeTo(t, tap, "metrics"); st.Inflight == 0 {
			t.Fatal("the link has nothing")
		}
		l.sever()
		<-l.drained
		st := edgeTo(t, tap, "metrics")
		if st.Inflight == 0 || st.Dropped == 0 || st.Inflight+int(st.Dropped) != 1000 {
			t.Errorf("%d records wait for another link, and %d of 1000 were dropped", st.Inflight, st.Dropped)
		}
		some := newMemorySink()
		metrics, h := r.sink("metrics", some)
		h.TakeLate(true)
		r.link(tap, "tap", "metrics", metrics, "n3")
		time.Sleep(time.Minute)
		if n := some.distinct(); n != st.Inflight || some.bodies["record 0"] != 0 {
			t.Errorf("%d records came, %d of them the first, which the dead link had", n, some.bodies["record 0"])
		}
		r.stop()
	})
}

// A lossy edge that is removed drops the records that its stalled branch does not take. It may be added again as a
// lossless edge.
func TestRemovedLossyEdgeDropsItsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = 1000
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.lossyOutlet(b, topology.LossyOldest, "metrics", "sink")
		r.link(tap, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: discardHandler, Budget: b}), "n1")
		metrics := r.inlet(InletConfig{Role: "metrics", Handler: discardHandler, Budget: b})
		metrics.Pause(true)
		r.link(tap, "tap", "metrics", metrics, "n2")
		synctest.Wait()
		send := func() {
			_, done := r.source(tap, b, &numberedReader{n: records})
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		send()
		edges := []topology.Edge{{From: "tap", To: "sink"}, {From: "tap", To: "metrics"}}
		tap.Revise(edges[:1], "")
		tap.Route(nil)
		if tap.Revise(edges, "") {
			t.Fatal("an edge with records has ceased to be lossy")
		}
		time.Sleep(2 * scanInterval) // virtual time
		if st := edgeTo(t, tap, "metrics"); st.Inflight != 0 || st.Dropped != records {
			t.Errorf("%d records are in flight, and %d of %d were dropped", st.Inflight, st.Dropped, records)
		}
		tap.Revise(edges, "")
		metrics.Pause(false)
		send()
		if st := edgeTo(t, tap, "metrics"); st.Inflight != 0 || st.Acked != records {
			t.Errorf("%d records are in flight, and %d are acked, want %d", st.Inflight, st.Acked, records)
		}
		r.stop()
		if held := b.Held(); held != 0 {
			t.Errorf("%d bytes held in the end", held)
		}
	})
}

// cpuTime returns the CPU time that this process has used, on all cores.
func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// TestLossyFigures compares the throughput of a role next to a stalled lossy branch with its throughput without that
// branch, in records per CPU second. The speed of a shared machine varies by more than the branch costs, so the taps
// alternate in short rounds.
func TestLossyFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	const starts, rounds, turn = 20, 40, 10 * time.Millisecond
	kinds := []topology.Lossy{"", topology.LossyNewest, topology.LossyOldest}
	least := []float64{1, 0.95, 0.85} // by drop policy; "oldest" copies each record
	pipe := quicPipe(t)
	for _, size := range []int{128, 1024} {
		ratios := make([][]float64, len(kinds))
		for range starts {
			r := newTestRig(t)
			r.pipe = pipe
			var taps []*send.Source
			for _, drops := range kinds {
				taps = append(taps, r.startTapWithLossyBranch(drops, size))
			}
			for range rounds {
				rates := make([]float64, len(kinds))
				for _, i := range rand.Perm(len(kinds)) {
					rates[i] = readFor(taps[i], turn)
				}
				for i, rate := range rates {
					ratios[i] = append(ratios[i], rate/rates[0])
				}
			}
			r.stop()
		}
		for i := 1; i < len(kinds); i++ {
			sorted, half := slices.Sorted(slices.Values(ratios[i])), starts*rounds/2
			off := int(math.Sqrt(starts * rounds)) // sign test: the true median is within this many ranks in 95% of runs
			fmt.Printf("| %d bytes beside a stopped branch, lossy: %s | %.3f of the rate alone (%.3f to %.3f) |\n",
				size, kinds[i], sorted[half], sorted[half-off], sorted[half+off])
			tier.AtLeast(t, fmt.Sprintf("%d bytes beside a stopped branch, lossy: %s, share of the rate alone", size, kinds[i]), sorted[half], least[i])
		}
	}
}

// startTapWithLossyBranch starts an unbounded tap with a sink and, unless drops is empty, a stalled lossy branch. It
// returns the tap paused.
func (r *testRig) startTapWithLossyBranch(drops topology.Lossy, size int) *send.Source {
	b := datapath.NewBudget(0)
	to := []string{"sink"}
	if drops != "" {
		to = append(to, "metrics")
	}
	tap := r.lossyOutlet(b, drops, to...)
	for _, role := range to {
		in := r.inlet(InletConfig{Role: role, Handler: discardHandler, Budget: b, Capacity: 512})
		in.Pause(role == "metrics")
		r.link(tap, "tap", role, in, topology.NodeID(role))
	}
	s, _ := r.source(tap, b, &fixedSizeReader{body: make([]byte, size)})
	readFor(s, 20*time.Millisecond) // fills the lossy branch
	return s
}

// readFor lets a paused tap read for d, waits for the acks, and returns the records per CPU second.
func readFor(s *send.Source, d time.Duration) float64 {
	begun, before := cpuTime(), s.Stats().Acked
	s.Pause(false)
	time.Sleep(d)
	for s.Stats().Acked == before {
		time.Sleep(d)
	}
	s.Pause(true)
	for st := s.Stats(); st.Acked < st.Read; st = s.Stats() {
		time.Sleep(time.Millisecond)
	}
	return float64(s.Stats().Acked-before) / (cpuTime() - begun).Seconds()
}
