package stream

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Ways in which pipelines are known to lose records, to repeat them, or to stand still.

// cloggedConn is a conn whose writes wait for free once clogged is set.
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

// A sender reads acks while it can write nothing.
func TestAcksAreReadWhileWritesBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newRig(t), NewBudget(0)
		defer r.stop()
		near, far := net.Pipe()
		conn := &cloggedConn{Conn: near, free: make(chan struct{})}
		defer close(conn.free)
		r.pipe = func() (net.Conn, net.Conn) { return conn, far }
		tap := r.outlet("tap", b, "", "map")
		slow := Each(func(context.Context, Record, Emitter) error { time.Sleep(time.Second); return nil })
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: slow}), "n1")
		s, _ := r.source(tap, b, &steady{numbers{n: 100}})
		time.Sleep(22 * time.Millisecond) // four records
		conn.clogged.Store(true)
		time.Sleep(2 * time.Second)
		if acked := s.Stats().Acked; acked != 4 || !conn.waits.Load() {
			t.Errorf("%d of 4 records are acked; a write waits: %v", acked, conn.waits.Load())
		}
	})
}

// A batch never waits to fill. So it may be larger than all credit.
func TestBatchBeyondTheCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newRig(t), NewBudget(0)
		defer r.stop()
		tap := r.outlet("tap", b, "", "sink")
		r.link(tap, "tap", "sink", r.inlet(InletConfig{Role: "sink", Handler: drop, Serial: true, BatchRecords: 10 * windowRecords}), "n1")
		s, _ := r.source(tap, b, &numbers{n: 3 * windowRecords})
		time.Sleep(time.Second)
		if st := s.Stats(); !st.Done {
			t.Errorf("%d records are acked", st.Acked)
		}
	})
}

// A handler that makes many records of one waits for credit. The next role has its own handlers, so it goes on with the same memory.
func TestManyOfOneWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 20_000
		var emitted atomic.Int64
		many := Each(func(ctx context.Context, r Record, e Emitter) (err error) {
			for err == nil && emitted.Add(1) <= n {
				err = e.Emit(ctx, r.Out)
			}
			return err
		})
		m, out := newMarking(t, "tap -> a -> b -> sink", map[string]role{"a": {handler: many, capacity: 1}, "b": {handler: pass, capacity: 1}})
		m.budget = NewBudget(1 << 20)
		m.startAll()
		m.nodes["b1"].in.Pause(true)
		done := m.read(1, &numbers{n: 1})
		time.Sleep(time.Minute)
		if got := emitted.Load(); got > 10 {
			t.Errorf("%d records were emitted to a role that takes none", got)
		}
		m.nodes["b1"].in.Pause(false)
		m.finish(done)
		if len(out.all) != n {
			t.Errorf("%d of %d rows", len(out.all), n)
		}
	})
}

// A record that hangs holds up an order for its attempts times the deadline, and no longer.
func TestHungRecordBeforeAnOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hangs := Each(func(ctx context.Context, r Record, e Emitter) error {
			if r.ID.Seq == 3 {
				<-ctx.Done()
				return errors.New("stopped")
			}
			return e.Emit(ctx, r.Out)
		})
		m, out := newMarking(t, "tap -> a -> order -> sink", map[string]role{"a": {handler: hangs, deadline: 10 * time.Second}})
		m.startAll()
		began := time.Now()
		m.finish(m.read(1, &steady{numbers{n: 10}}))
		if took := time.Since(began); took < 30*time.Second || took > 40*time.Second || len(out.all) != 9 || len(m.dead.letters) != 1 {
			t.Errorf("%d rows and %d letters after %v", len(out.all), len(m.dead.letters), took)
		}
	})
}

// Records come again since their acks were lost. A sink knows them, though the graph has changed and another node has handled them. A sink
// with another store does not know them.
func TestWhoKnowsARecordAgain(t *testing.T) {
	for another, want := range map[bool]int{false: 10, true: 20} {
		synctest.Test(t, func(t *testing.T) {
			m, out := newMarking(t, "tap -> a -> sink", map[string]role{"log": {sink: NewSinkHandler(SinkHandlerConfig{Sink: nothing{}})}})
			m.startAll()
			synctest.Wait()
			m.nodes["a1"].in.cfg.dropAcks = true
			done := m.read(1, &numbers{n: 10})
			time.Sleep(time.Second)
			m.kill("a1")
			m.change("tap -> a -> log, sink")
			if another {
				m.kill("sink1")
				m.roles["sink"] = role{sink: NewSinkHandler(SinkHandlerConfig{Sink: out})}
				m.start("sink2")
			}
			m.startAll()
			m.start("a2")
			m.finish(done)
			if len(out.all) != want {
				t.Errorf("another store: %v: %d rows, want %d", another, len(out.all), want)
			}
		})
	}
}

// A tap that cannot read again loses what is not acked when it dies. That is at most a window of each link, and the record in its hand.
func TestWhatATapCanLose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, b := newRig(t), NewBudget(0)
		defer r.stop()
		tap := r.outlet("tap", b, "", "map")
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: drop, dropAcks: true}), "n1")
		s, _ := r.source(tap, b, &numbers{n: 10 * windowRecords})
		time.Sleep(time.Minute)
		if st := s.Stats(); st.Read != windowRecords+1 {
			t.Errorf("%d records are read, and %d acked", st.Read, st.Acked)
		}
	})
}
