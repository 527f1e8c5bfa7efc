package receive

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

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/memory"
	"weir/stream/internal/seqpath"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// Memory that one role releases must wake the emitters of all roles, and not only its own.
func TestFreedMemoryWakesAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(300 << 10)
		one := r.outlet("one", b, "", "full")
		two := r.outlet("two", b, "", "free")
		m := newMemorySink()
		m.stalled = make(chan struct{})
		full, _ := r.sink("full", m)
		release := make(chan struct{})
		var got atomic.Int64
		free := r.inlet(InletConfig{Role: "free", Budget: b, Capacity: 8,
			Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
				if got.Add(1) == 1 {
					hang(ctx, release) // so that the role gets no ack of its own
				}
				return nil
			})})
		r.link(one, "one", "full", full, "n1")
		r.link(two, "two", "free", free, "n2")
		r.source(one, b, &randomSizeReader{n: 40, max: 40 << 10})
		synctest.Wait() // the memory budget is now exhausted
		_, done := r.source(two, b, &randomSizeReader{n: 100, max: 40 << 10})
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

// throttledConn is a connection with a bandwidth of 10 MB/s.
type throttledConn struct{ net.Conn }

func (c throttledConn) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * time.Microsecond / 10)
	return c.Conn.Write(p)
}

// A link must notice that it should drain, even if it is never idle.
func TestBusyLinkDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		in := r.inlet(InletConfig{Role: "sink", Handler: discardHandler, Budget: b, Capacity: 2048})
		ours, theirs := net.Pipe()
		drain, drained := make(chan struct{}), make(chan error, 1)
		link := topology.Link{Pipeline: "p", Edge: topology.Edge{From: "tap", To: "sink"}, From: "n0", To: "n1"}
		h := datapath.Hello{Link: link, Boot: 1, Generation: 1}
		r.group.Go(func() { drained <- tap.Serve(r.ctx, throttledConn{ours}, h, drain) })
		r.group.Go(func() {
			if l, err := Accept(theirs); err == nil {
				_ = in.Serve(r.ctx, l, "n0")
			}
		})
		r.source(tap, b, &fixedSizeReader{body: make([]byte, 1000)})
		time.Sleep(time.Second)
		close(drain)
		select {
		case err := <-drained:
			if !errors.Is(err, send.ErrDrained) {
				t.Errorf("ended with %v", err)
			}
		case <-time.After(time.Minute):
			t.Error("not drained within a minute")
		}
		r.stop()
	})
}

// largeRecordReader is a Reader of n records with the given size.
type largeRecordReader struct{ n, size int }

func (r *largeRecordReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.n == 0 {
		return stream.Out{}, nil, io.EOF
	}
	r.n--
	return stream.Out{Body: bytes.Repeat([]byte{byte(r.n)}, r.size)}, nil, nil
}

func (r *largeRecordReader) Done(stream.Position, error) {}
func (r *largeRecordReader) Close() error                { return nil }

// Records that are larger than a link's window, and than the node's memory budget, are sent one at a time.
func TestRecordLargerThanWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = link.MaxWindowBytes + 1<<20
		r := newTestRig(t)
		b := datapath.NewBudget(1 << 20)
		tap := r.outlet("tap", b, "", "map")
		tap.Config().RecordMax = 2 * link.MaxWindowBytes
		var got atomic.Int64
		in := r.inlet(InletConfig{Role: "map", Budget: b, RecordMax: 2 * link.MaxWindowBytes,
			Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
				got.Add(int64(len(rec.Body)))
				if held := b.Held(); held > int64(memory.BufferCapacityFor(size+wire.RecordOverheadMax)) {
					t.Errorf("%d bytes held, want one record of %d", held, size)
				}
				return nil
			})})
		r.link(tap, "tap", "map", in, "n1")
		_, done := r.source(tap, b, &largeRecordReader{n: 5, size: size})
		if err := <-done; err != nil || got.Load() != 5*size {
			t.Errorf("%v, %d bytes of %d arrived", err, got.Load(), 5*size)
		}
		r.stop()
	})
}

// If one branch of a fan-out has no node, no record is acked, and the tap stops with bounded memory.
func TestBranchWithoutConsumerBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "here", "nowhere")
		r.link(tap, "tap", "here", r.inlet(InletConfig{Role: "here", Handler: discardHandler, Budget: b}), "n1")
		s, done := r.source(tap, b, &numberedReader{n: 100_000})
		time.Sleep(time.Hour)
		if st := s.Stats(); st.Acked != 0 || st.Read > 2 {
			t.Errorf("without a consumer of one branch: %+v", st)
		}
		m := newMemorySink()
		in, _ := r.sink("nowhere", m)
		r.link(tap, "tap", "nowhere", in, "n2")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		m.check(t, 100_000, identity)
		r.stop()
	})
}

// A sender retains a record until it is acked end to end, and not just until it is written or handled. The test crashes
// the node in between, with all its records.
func TestRecordIsRetainedUntilAckedEndToEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		stalled := newMemorySink()
		stalled.stalled = make(chan struct{})
		blocked, _ := r.sink("sink", stalled)
		first := r.outlet("map", b, "", "sink")
		r.linkFrom("n1", first, "map", "sink", blocked, "n8")
		l := r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: copier, Outlet: first, Budget: b}), "n1")
		s, done := r.source(tap, b, &numberedReader{n: 500})
		time.Sleep(time.Minute)
		if st := s.Stats(); st.Read != 500 || st.Acked != 0 {
			t.Errorf("before the sink has anything: %+v", st)
		}
		l.sever()
		<-l.drained
		if st := tap.Stats()[0]; st.Inflight != 500 || st.Suspects != 0 {
			t.Errorf("after the death of a node that had handled all: %+v, want all 500 kept, none suspected", st)
		}
		m := newMemorySink()
		sink, _ := r.sink("sink", m)
		second := r.outlet("map", b, "", "sink")
		r.linkFrom("n2", second, "map", "sink", sink, "n9")
		r.link(tap, "tap", "map", r.inlet(InletConfig{Role: "map", Handler: copier, Outlet: second, Budget: b}), "n2")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		m.check(t, 500, identity)
		r.stop()
	})
}

// A record returns its credit when a handler takes it, and not when it is acked. A long delay to the sink therefore
// does not limit the throughput.
func TestCreditReturnsBeforeAck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		mid := r.outlet("map", b, "", "sink")
		in := r.inlet(InletConfig{Role: "map", Handler: appendBang, Outlet: mid, Budget: b, Capacity: 8})
		m := newMemorySink()
		sink, _ := r.sink("sink", &slowSink{memorySink: m})
		r.link(tap, "tap", "map", in, "n1")
		r.link(mid, "map", "sink", sink, "n2")
		const n = 20_000
		began := time.Now()
		_, done := r.source(tap, b, &numberedReader{n: n})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 5*time.Second { // would be 60 s if a credit of 64 were held until the ack
			t.Errorf("%d records took %v with a sink that needs 0.1 s", n, took)
		}
		m.check(t, n, withBang)
		r.stop()
	})
}

// An Output that escapes to the heap would cost every Emit and Offer an allocation, for any kind of edge.
func TestItemsStayOnTheStack(t *testing.T) {
	o := send.NewOutlet(send.OutletConfig{Edges: []topology.Edge{{From: "a", To: "b"}}, Budget: datapath.NewBudget(0)})
	ctx := t.Context()
	allocs := testing.AllocsPerRun(10, func() {
		items := [1]send.Output{{Position: seqpath.Position{NoOutput: true}}}
		if emitted, offered := o.Emit(ctx, items[:]), o.TryEmit(&items[0]); emitted != nil || offered != stream.ErrBusy {
			t.Errorf("without a link: emit %v, offer %v", emitted, offered)
		}
	})
	if allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}
