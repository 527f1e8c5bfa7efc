package receive

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/sinkhandler"
)

// These tests cover well-known causes for which pipelines lose records, duplicate them, or deadlock.

// cloggedConn is a connection whose writes block until free is closed, once clogged is set.
type cloggedConn struct {
	net.Conn
	clogged, waits atomic.Bool
	free           chan struct{}
}

func (c *cloggedConn) Write(b []byte) (int, error) {
	if c.clogged.Load() {
		c.waits.Store(true)
		<-c.free
	}
	return c.Conn.Write(b)
}

// A sender keeps reading acks while its writes are blocked.
func TestAcksAreReadWhileWritesBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		near, far := net.Pipe()
		conn := &cloggedConn{Conn: near, free: make(chan struct{})}
		defer close(conn.free)
		r.pipe = func() (net.Conn, net.Conn) { return conn, far }
		tap := r.outlet("tap", b, "", "map")
		slow := stream.Each(func(context.Context, stream.Record, stream.Emitter) error { time.Sleep(time.Second); return nil })
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: slow}), "n1")
		s, _ := r.source(tap, b, &steadyReader{numberedReader{n: 100}})
		time.Sleep(22 * time.Millisecond) // enough for four records
		conn.clogged.Store(true)
		time.Sleep(2 * time.Second)
		if acked := s.Stats().Acked; acked != 4 || !conn.waits.Load() {
			t.Errorf("%d of 4 records are acked; a write waits: %v", acked, conn.waits.Load())
		}
	})
}

// A batch never waits to fill up, so its size limit may exceed the total credit.
func TestBatchLimitMayExceedCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		tap := r.outlet("tap", b, "", "sink")
		r.link(tap, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: discardHandler, Serial: true, BatchRecords: 10 * link.MaxWindowRecords}), "n1")
		s, _ := r.source(tap, b, &numberedReader{n: 3 * link.MaxWindowRecords})
		time.Sleep(time.Second)
		if st := s.Stats(); !st.Done {
			t.Errorf("%d records are acked", st.Acked)
		}
	})
}

// A handler that produces many outputs from one record waits for credit. The next role has its own handlers, so it
// makes progress within the same memory budget.
func TestExpandingHandlerWaitsForCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 20_000
		var emitted atomic.Int64
		many := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) (err error) {
			for err == nil && emitted.Add(1) <= n {
				err = e.Emit(ctx, r.Out)
			}
			return err
		})
		cl, out := newTaggingCluster(t, "tap -> a -> b -> sink", map[string]testRole{"a": {handler: many, capacity: 1}, "b": {handler: passThrough, capacity: 1}})
		cl.budget = datapath.NewBudget(1 << 20)
		cl.startAll()
		cl.nodes["b1"].in.Pause(true)
		done := cl.startSource(1, &numberedReader{n: 1})
		time.Sleep(time.Minute)
		if got := emitted.Load(); got > 10 {
			t.Errorf("%d records were emitted to a role that takes none", got)
		}
		cl.nodes["b1"].in.Pause(false)
		cl.waitForSource(done)
		if len(out.all) != n {
			t.Errorf("%d of %d rows", len(out.all), n)
		}
	})
}

// A record that hangs blocks an ordered role for its attempts times the deadline, and no longer.
func TestHungRecordUpstreamOfOrderedRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hangs := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if r.ID.Seq == 3 {
				<-ctx.Done()
				return errors.New("stopped")
			}
			return e.Emit(ctx, r.Out)
		})
		cl, out := newTaggingCluster(t, "tap -> a -> order -> sink", map[string]testRole{"a": {handler: hangs, deadline: 10 * time.Second}})
		cl.startAll()
		began := time.Now()
		cl.waitForSource(cl.startSource(1, &steadyReader{numberedReader{n: 10}}))
		if took := time.Since(began); took < 30*time.Second || took > 40*time.Second || len(out.all) != 9 || len(cl.dead.stored) != 1 {
			t.Errorf("%d rows and %d letters after %v", len(out.all), len(cl.dead.stored), took)
		}
	})
}

// Records are redelivered because their acks were lost. A sink recognizes them, although the graph has changed and
// another node has handled them. A sink with a different store does not.
func TestDuplicatesAreDetectedPerStore(t *testing.T) {
	for another, want := range map[bool]int{false: 10, true: 20} {
		synctest.Test(t, func(t *testing.T) {
			cl, out := newTaggingCluster(t, "tap -> a -> sink", map[string]testRole{"log": {sink: sinkhandler.New(sinkhandler.Config{Sink: discardSink{}})}})
			cl.startAll()
			synctest.Wait()
			cl.nodes["a1"].in.cfg.dropAcks = true
			done := cl.startSource(1, &numberedReader{n: 10})
			time.Sleep(time.Second)
			cl.kill("a1")
			cl.changeGraph("tap -> a -> log, sink")
			if another {
				cl.kill("sink1")
				cl.roles["sink"] = testRole{sink: sinkhandler.New(sinkhandler.Config{Sink: out})}
				cl.start("sink2")
			}
			cl.startAll()
			cl.start("a2")
			cl.waitForSource(done)
			if len(out.all) != want {
				t.Errorf("another store: %v: %d rows, want %d", another, len(out.all), want)
			}
		})
	}
}

// A tap that cannot reread its input loses its unacked records when it dies. That is at most one window per link, plus
// the record that it has just read.
func TestNonReplayableTapLossIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		tap := r.outlet("tap", b, "", "map")
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: discardHandler, dropAcks: true}), "n1")
		s, _ := r.source(tap, b, &numberedReader{n: 10 * link.MaxWindowRecords})
		time.Sleep(time.Minute)
		if st := s.Stats(); st.Read != link.MaxWindowRecords+1 {
			t.Errorf("%d records are read, and %d acked", st.Read, st.Acked)
		}
	})
}
