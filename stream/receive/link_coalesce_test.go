package receive

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// writeCountingConn counts its writes, each of which would cost a packet.
type writeCountingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c writeCountingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// wideRun is the outcome of runWide.
type wideRun struct {
	writes  int64
	took    time.Duration
	handled []uint64 // by each node of the first role
}

// runWide sends records through two roles in series, each with the given number of nodes.
func runWide(t *testing.T, nodes int, reader stream.Reader, records int, callTime func(stream.Record) time.Duration) (run wideRun) {
	synctest.Test(t, func(t *testing.T) {
		r, writes, budget := newTestRig(t), new(atomic.Int64), datapath.NewBudget(0)
		defer r.stop()
		r.pipe = func() (net.Conn, net.Conn) {
			a, b := net.Pipe()
			return writeCountingConn{a, writes}, writeCountingConn{b, writes}
		}
		handler := stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
			return cmp.Or(stream.Sleep(ctx, callTime(rec)), e.Emit(ctx, rec.Out))
		})
		sink := newMemorySink()
		last, _ := r.sink("sink", sink)
		next := []*Inlet{last}
		connect := func(node int, from, to string, b *datapath.Budget) *send.Outlet {
			o := r.outlet(from, b, "", to)
			for i, in := range next {
				r.linkFrom(topology.NodeID(fmt.Sprint(from, node)), o, from, to, in, topology.NodeID(fmt.Sprint(to, i)))
			}
			return o
		}
		for _, e := range []topology.Edge{{From: "b", To: "sink"}, {From: "a", To: "b"}} {
			inlets := make([]*Inlet, nodes)
			for i := range inlets {
				b := datapath.NewBudget(0)
				inlets[i] = r.inlet(InletConfig{Role: e.From, Handler: handler, Budget: b, Outlet: connect(i, e.From, e.To, b)})
				inlets[i].Share(true)
			}
			next = inlets
		}
		tap := connect(0, "tap", "a", budget)
		synctest.Wait()
		start := time.Now()
		_, done := r.source(tap, budget, reader)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		run = wideRun{writes: writes.Load(), took: time.Since(start)}
		sink.check(t, records, identity)
		for _, in := range next {
			run.handled = append(run.handled, in.Stats().Handled)
		}
		time.Sleep(2*maxMarkDelay + time.Millisecond) // virtual time
		if last.Ahead() {
			t.Error("the sink has not received the last low-water mark")
		}
	})
	return run
}

func TestWritesPerRecordOnManyLinks(t *testing.T) {
	tier.Slow(t)
	const records, nodes, meanCall = 10_000, 10, 100 * time.Millisecond
	run := runWide(t, nodes, &numberedReader{n: records}, records, func(r stream.Record) time.Duration {
		return meanCall/2 + time.Duration((r.ID.Sum^r.ID.Path)%uint64(meanCall))
	})
	if run.writes > 2*records {
		t.Errorf("got %d writes for %d records, want at most 2 for each", run.writes, records)
	}
	if ideal := (records/(nodes*stream.CapacityDefault) + 2) * meanCall; run.took > ideal*5/4 {
		t.Errorf("the run took %v, want about %v", run.took, ideal)
	}
}

func TestLoneRecordsAreNotDelayed(t *testing.T) {
	const records, call = 30, 100 * time.Millisecond
	run := runWide(t, 5, &intervalReader{numberedReader{n: records}, 2 * call}, records, func(stream.Record) time.Duration { return call })
	if want := (records + 1) * 2 * call; run.took > want+lowWaterInterval { // The tap's last mark ends the run.
		t.Errorf("the run took %v, want %v", run.took, want)
	}
}

func TestSlowRecordsSpreadOverAllNodes(t *testing.T) {
	const records = 40
	run := runWide(t, 5, &intervalReader{numberedReader{n: records}, 200 * time.Millisecond}, records, func(stream.Record) time.Duration { return time.Second })
	if want := []uint64{8, 8, 8, 8, 8}; !slices.Equal(run.handled, want) {
		t.Errorf("the nodes handled %v records, want %v", run.handled, want)
	}
}
