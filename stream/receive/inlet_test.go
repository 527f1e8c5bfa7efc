package receive

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/wire"
	"weir/topology"
)

// trickleReader is a Reader of n records at a fixed interval.
type trickleReader struct {
	n, at    int
	interval time.Duration
}

func (r *trickleReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	time.Sleep(r.interval)
	r.at++
	return stream.Out{Body: fmt.Append(nil, r.at)}, nil, nil
}

func (r *trickleReader) Done(stream.Position, error) {}
func (r *trickleReader) Close() error                { return nil }

// hang blocks until release is closed or ctx is done.
func hang(ctx context.Context, release <-chan struct{}) {
	select {
	case <-release:
	case <-ctx.Done():
	}
}

// A role with one handler loop must emit its outputs in the order of its inputs.
func TestOneLoopKeepsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 3000
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap, work := r.outlet("tap", b, "", "work"), r.outlet("work", b, "", "sink")
		in := r.inlet(InletConfig{Role: "work", Outlet: work, Budget: b, HandlerLoops: 1,
			Handler: stream.Each(func(ctx context.Context, rec stream.Record, em stream.Emitter) error {
				time.Sleep(time.Duration(rec.ID.Seq%7) * time.Millisecond)
				return em.Emit(ctx, rec.Out)
			})})
		var got []uint64
		out := r.inlet(InletConfig{Role: "sink", Budget: b, Serial: true,
			Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
				got = append(got, rec.ID.Seq)
				return nil
			})})
		r.link(tap, "tap", "work", in, "n1")
		r.link(work, "work", "sink", out, "n2")
		_, done := r.source(tap, b, &numberedReader{n: n})
		<-done
		r.stop()
		if len(got) != n || !slices.IsSorted(got) {
			t.Errorf("%d records came, in order: %v", len(got), slices.IsSorted(got))
		}
	})
}

// A stop interrupts the current call. A further call would let a sink write later records before the interrupted ones.
func TestStoppedInletStartsNoCall(t *testing.T) {
	for range 20 { // The handler loop races with the goroutine that closes the inlet.
		synctest.Test(t, func(t *testing.T) {
			r := newTestRig(t)
			b := datapath.NewBudget(0)
			tap := r.outlet("tap", b, "", "sink")
			in := r.inlet(InletConfig{Role: "sink", Budget: b, Serial: true,
				Handler: stream.Each(func(ctx context.Context, rec stream.Record, _ stream.Emitter) error {
					if rec.ID.Seq > 0 {
						t.Errorf("record %d was handled after the stop had interrupted record 0", rec.ID.Seq)
						return nil
					}
					time.Sleep(time.Second) // In this virtual time, the next record is queued.
					r.cancel()
					return ctx.Err()
				})})
			r.link(tap, "tap", "sink", in, "n1")
			_, done := r.source(tap, b, &trickleReader{n: 2, interval: 100 * time.Millisecond})
			<-done
			r.stop()
		})
	}
}

// If records usually take microseconds, a single slow record must not block all later ones.
func TestSlowRecordDoesNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		release := make(chan struct{})
		var handled atomic.Int64
		in := r.inlet(InletConfig{Role: "sink", Budget: b, Handler: stream.Each(func(ctx context.Context, rec stream.Record, _ stream.Emitter) error {
			time.Sleep(time.Microsecond)
			if rec.ID.Seq == 1000 {
				hang(ctx, release)
			}
			handled.Add(1)
			return nil
		})})
		r.link(tap, "tap", "sink", in, "n1")
		_, done := r.source(tap, b, &trickleReader{n: 3000, interval: 5 * time.Millisecond})
		time.Sleep(time.Minute)
		if n := handled.Load(); n < 2999 {
			t.Errorf("one record of a capacity of 50 takes long: %d of 3000 were handled in a minute", n)
		}
		close(release)
		<-done
		r.stop()
	})
}

// A first batch that uses up its credit and cannot be decoded must not make the inlet divide by zero.
func TestCorruptFirstBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		in := r.inlet(InletConfig{Role: "sink", Handler: discardHandler, Capacity: 4})
		ours, theirs := net.Pipe()
		ended := make(chan error, 1)
		r.group.Go(func() {
			l, err := Accept(ours)
			if err == nil {
				err = in.Serve(r.ctx, l, "bad")
			}
			ended <- err
		})
		hello := wire.Hello{Min: wire.Version, Max: wire.Version, Pipeline: "p", From: "tap", To: "sink", Boot: 1, Generation: 1}
		_, _ = theirs.Write(hello.Append(nil))
		_, _, _ = linkio.ReadFrame(bufio.NewReader(theirs), nil, 0)
		r.group.Go(func() { _, _ = io.Copy(io.Discard, theirs) })
		c := &memory.Buffer{Data: make([]byte, wire.BatchPrefix)}
		c.AppendRecord(0, &wire.Record{Seq: 1, Attempt: 1, Body: []byte("xyz")})
		c.FinishFrame(true)
		c.Data[wire.BatchPrefix] = 0xff // announce more fields than the record has
		_, _ = theirs.Write(c.Data)
		if err := <-ended; !errors.Is(err, wire.ErrShort) {
			t.Errorf("the link ended with %v", err)
		}
		theirs.Close()
		r.stop()
	})
}

// bufferedConn is a connection that accepts several megabytes before the other end reads, as a QUIC stream does.
type bufferedConn struct {
	net.Conn
	frames chan []byte
}

// newBufferedConn wraps the writing end c. run forwards the buffered writes until ctx is done.
func newBufferedConn(ctx context.Context, c net.Conn) (r *bufferedConn, run func()) {
	r = &bufferedConn{c, make(chan []byte, 4096)} // capacity in frames
	return r, func() {
		for {
			select {
			case p := <-r.frames:
				if _, err := r.Conn.Write(p); err != nil {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

func (r *bufferedConn) Write(p []byte) (int, error) {
	r.frames <- slices.Clone(p)
	return len(p), nil
}

// slowSink takes 0.1 s for each Write.
type slowSink struct {
	*memorySink
	writes int
}

func (s *slowSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	s.writes++
	time.Sleep(100 * time.Millisecond)
	return s.memorySink.Write(ctx, rs, seen)
}

// Everything that arrives during one Write of a sink must go into the next Write. A steady flow arrives in batches of a
// few records, which must not each get a Write of their own.
func TestSinkCoalescesBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		s := &slowSink{memorySink: newMemorySink()}
		in, _ := r.sink("sink", s)
		near, far := net.Pipe()
		wide, carry := newBufferedConn(r.ctx, near)
		r.group.Go(carry)
		link := topology.Link{Pipeline: "p", Edge: topology.Edge{From: "tap", To: "sink"}, From: "n0", To: "n1"}
		h := datapath.Hello{Link: link, Boot: 1, Generation: 1}
		r.group.Go(func() { _ = tap.Serve(r.ctx, wide, h, nil) })
		r.group.Go(func() {
			if inc, err := Accept(far); err == nil {
				_ = in.Serve(r.ctx, inc, "n0")
			}
		})
		const n = 1000
		_, done := r.source(tap, b, &trickleReader{n: n, interval: time.Millisecond})
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if s.writes > 20 {
			t.Errorf("%d records in a second took %d Writes of 0.1 s, want 16 or so", n, s.writes)
		}
		r.stop()
	})
}
