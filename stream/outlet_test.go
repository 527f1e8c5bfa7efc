package stream

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream/wire"
	"weir/topology"
)

// Memory that one role freed woke only its own emitters; another role waited on.
func TestFreedMemoryWakesAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(300 << 10)
		one := r.outlet("one", b, "", "full")
		two := r.outlet("two", b, "", "free")
		m := newMemory()
		m.stalled = make(chan struct{})
		full, _ := r.sink("full", m)
		release := make(chan struct{})
		var got atomic.Int64
		free := r.inlet(InletConfig{Role: "free", Budget: b, Capacity: 8,
			Handler: Each(func(ctx context.Context, _ Record, _ Emitter) error {
				if got.Add(1) == 1 {
					hang(ctx, release) // so that no ack of its own comes
				}
				return nil
			})})
		r.link(one, "one", "full", full, "n1")
		r.link(two, "two", "free", free, "n2")
		r.source(one, b, &blobs{n: 40, max: 40 << 10})
		synctest.Wait() // the memory is spent
		_, done := r.source(two, b, &blobs{n: 100, max: 40 << 10})
		time.Sleep(time.Second)
		close(m.stalled)
		time.Sleep(time.Minute)
		if n := got.Load(); n < 10 {
			t.Errorf("the memory has been free for a minute (%d bytes held), and the role got %d records", b.Held(), n)
		}
		close(release)
		<-done
		r.stop()
	})
}

// narrow is a connection of 10 MB/s.
type narrow struct{ net.Conn }

func (c narrow) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * time.Microsecond / 10)
	return c.Conn.Write(p)
}

// A link that was never idle did not see that it should drain.
func TestBusyLinkDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		in := r.inlet(InletConfig{Role: "sink", Handler: drop, Budget: b, Capacity: 2048})
		ours, theirs := net.Pipe()
		drain, drained := make(chan struct{}), make(chan error, 1)
		link := topology.Link{Pipeline: "p", Edge: topology.Edge{From: "tap", To: "sink"}, From: "n0", To: "n1"}
		h := Hello{Link: link, Boot: 1, Generation: 1}
		r.group.Go(func() { drained <- tap.Serve(r.ctx, narrow{ours}, h, drain) })
		r.group.Go(func() {
			if l, err := Accept(theirs); err == nil {
				_ = in.Serve(r.ctx, l, "n0")
			}
		})
		r.source(tap, b, &bodies{body: make([]byte, 1000)})
		time.Sleep(time.Second)
		close(drain)
		select {
		case err := <-drained:
			if !errors.Is(err, ErrDrained) {
				t.Errorf("ended with %v", err)
			}
		case <-time.After(time.Minute):
			t.Error("not drained within a minute")
		}
		r.stop()
	})
}

// huge is a Reader of n records of size bytes.
type huge struct{ n, size int }

func (r *huge) Next(context.Context) (Out, Position, error) {
	if r.n == 0 {
		return Out{}, nil, io.EOF
	}
	r.n--
	return Out{Body: bytes.Repeat([]byte{byte(r.n)}, r.size)}, nil, nil
}

func (r *huge) Done(Position, error) {}
func (r *huge) Close() error         { return nil }

// Records larger than a link's window, and than the node's memory, go one at a time.
func TestRecordBeyondTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = windowBytes + 1<<20
		r := newRig(t)
		b := NewBudget(1 << 20)
		tap := r.outlet("tap", b, "", "map")
		tap.cfg.RecordMax = 2 * windowBytes
		var got atomic.Int64
		in := r.inlet(InletConfig{Role: "map", Budget: b, RecordMax: 2 * windowBytes,
			Handler: Each(func(_ context.Context, rec Record, _ Emitter) error {
				got.Add(int64(len(rec.Body)))
				if held := b.Held(); held > int64(chunkBytes(size+wire.RecordOverheadMax)) {
					t.Errorf("%d bytes held, want one record of %d", held, size)
				}
				return nil
			})})
		r.link(tap, "tap", "map", in, "n1")
		_, done := r.source(tap, b, &huge{n: 5, size: size})
		if err := <-done; err != nil || got.Load() != 5*size {
			t.Errorf("%v, %d bytes of %d arrived", err, got.Load(), 5*size)
		}
		r.stop()
	})
}

// Of a fan-out with a branch that nobody serves, nothing is acked, and the tap stops in bounds.
func TestBranchWithoutConsumerBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "here", "nowhere")
		r.link(tap, "tap", "here", r.inlet(InletConfig{Role: "here", Handler: drop, Budget: b}), "n1")
		s, done := r.source(tap, b, &numbers{n: 100_000})
		time.Sleep(time.Hour)
		if st := s.Stats(); st.Acked != 0 || st.Read > 2 {
			t.Errorf("without a consumer of one branch: %+v", st)
		}
		m := newMemory()
		in, _ := r.sink("nowhere", m)
		r.link(tap, "tap", "nowhere", in, "n2")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		m.check(t, 100_000, same)
		r.stop()
	})
}

// A sender keeps a record until the chain has acked it: not when it was written, not when a handler
// had it. The node between dies with all that it was told.
func TestKeptUntilTheChainAcks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		stalled := newMemory()
		stalled.stalled = make(chan struct{})
		blocked, _ := r.sink("sink", stalled)
		first := r.outlet("map", b, "", "sink")
		r.linkFrom("n1", first, "map", "sink", blocked, "n8")
		l := r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: copier, Outlet: first, Budget: b}), "n1")
		s, done := r.source(tap, b, &numbers{n: 500})
		time.Sleep(time.Minute)
		if st := s.Stats(); st.Read != 500 || st.Acked != 0 {
			t.Errorf("before the sink has anything: %+v", st)
		}
		l.cut()
		<-l.drained
		if st := tap.Stats()[0]; st.Inflight != 500 || st.Suspects != 0 {
			t.Errorf("after the death of a node that had handled all: %+v, want all 500 kept, none suspected", st)
		}
		m := newMemory()
		sink, _ := r.sink("sink", m)
		second := r.outlet("map", b, "", "sink")
		r.linkFrom("n2", second, "map", "sink", sink, "n9")
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: copier, Outlet: second, Budget: b}), "n2")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		m.check(t, 500, same)
		r.stop()
	})
}

// A record gives its credit back when a handler takes it, not when it is acked. So a long way to the sink does not limit the rate.
func TestLongWayIsNoLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		b := NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		mid := r.outlet("map", b, "", "sink")
		in := r.inlet(InletConfig{Role: "map", Handler: shout, Outlet: mid, Budget: b, Capacity: 8})
		m := newMemory()
		sink, _ := r.sink("sink", &slowSink{memory: m})
		r.link(tap, "tap", "map", in, "n1")
		r.link(mid, "map", "sink", sink, "n2")
		const n = 20_000
		began := time.Now()
		_, done := r.source(tap, b, &numbers{n: n})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 5*time.Second { // with a credit of 64 until the ack: 60 s
			t.Errorf("%d records took %v with a sink that needs 0.1 s", n, took)
		}
		m.check(t, n, shouted)
		r.stop()
	})
}

// An item that escapes to the heap costs each Emit and Offer an allocation, whatever the kind of its edge.
func TestItemsStayOnTheStack(t *testing.T) {
	o := NewOutlet(OutletConfig{Edges: []topology.Edge{{From: "a", To: "b"}}, Budget: NewBudget(0)})
	ctx := t.Context()
	allocs := testing.AllocsPerRun(10, func() {
		items := [1]item{{at: place{none: true}}}
		if emitted, offered := o.emit(ctx, items[:]), o.offer(&items[0]); emitted != nil || offered != ErrBusy {
			t.Errorf("without a link: emit %v, offer %v", emitted, offered)
		}
	})
	if allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}
