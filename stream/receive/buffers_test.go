package receive

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/record/docbuffer"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// withBuffer returns the document {"a": VALUE}, whose value is size zeros.
func withBuffer(kind docbuffer.Kind, size int) stream.Out {
	descriptor := docbuffer.Descriptor{Kind: kind}
	if kind == docbuffer.Array {
		descriptor.DType, descriptor.Shape = "uint8", []int{size}
	}
	b := docbuffer.New(1, descriptor, make([]byte, size))
	return stream.Out{Body: fmt.Appendf(nil, `{"a":%s}`, b.AppendReference(nil)), Buffers: docbuffer.NewSet(b)}
}

// startEmitting runs a tap of n records, and a role that emits out for each. connect links that role to the next one.
func (r *testRig) startEmitting(b *datapath.Budget, n int, out stream.Out, connect func(from *send.Outlet)) chan error {
	tap, mid := r.outlet("tap", b, "", "make"), r.outlet("make", b, "", "take")
	emit := stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
		time.Sleep(time.Millisecond) // Acks are delayed, so calls that take no virtual time would fill the window.
		return e.Emit(ctx, out)
	})
	connect(mid)
	r.link(tap, "tap", "make", r.inlet(InletConfig{Role: "make", Handler: emit, Outlet: mid, Budget: b, Capacity: 1}), "n0")
	synctest.Wait()
	_, done := r.source(tap, b, &numberedReader{n: n})
	return done
}

func TestHandlerWithoutBuffersGetsText(t *testing.T) {
	forged := withBuffer(docbuffer.Array, 3)
	forged.Body, forged.Header = docbuffer.Pack(forged.Body, nil, forged.Buffers)
	forged.Buffers = nil
	for name, c := range map[string]struct {
		out                stream.Out
		body, deadLetterOf string
	}{
		"an array":            {out: withBuffer(docbuffer.Array, 3), body: `{"a":[0,0,0]}`},
		"bytes":               {out: withBuffer(docbuffer.Bytes, 3), deadLetterOf: `"a"`},
		"a mark of a handler": {out: forged, body: string(forged.Body)},
	} {
		synctest.Test(t, func(t *testing.T) {
			rig, b := newTestRig(t), datapath.NewBudget(0)
			defer rig.stop()
			var body string
			var letters []stream.Letter
			take := rig.inlet(InletConfig{
				Role: "take", Budget: b,
				Handler: stream.Each(func(_ context.Context, r stream.Record, _ stream.Emitter) error { body = string(r.Body); return nil }),
				Dead: func(_ context.Context, l stream.Letter) error {
					l.Record.Body = slices.Clone(l.Record.Body)
					letters = append(letters, l)
					return nil
				},
			})
			if err := <-rig.startEmitting(b, 1, c.out, func(o *send.Outlet) { rig.link(o, "make", "take", take, "n0") }); err != nil {
				t.Fatal(err)
			}
			if body != c.body || len(letters) != min(len(c.deadLetterOf), 1) {
				t.Fatalf("%s: got %q and %d dead letters, want %q", name, body, len(letters), c.body)
			}
			for _, l := range letters {
				_, _, buffers := docbuffer.Unpack(l.Record.Body, l.Record.Header)
				if reason := l.Reason; buffers.Bytes() != 3 || !strings.Contains(reason, c.deadLetterOf) || strings.Contains(reason, "weir-buffer") {
					t.Errorf("%s: got a dead letter with %v and the reason %q, want its bytes and their field", name, buffers, reason)
				}
			}
		})
	}
}

func TestDemandOfBatchesExceedsBudget(t *testing.T) {
	const size, budget, demand = 140 << 10, 4 << 20, 200
	for _, c := range []struct {
		demand, extraLimit, minHeld, maxHeld int
	}{
		{0, 1 << 30, 1, budget / size},
		{demand, 1 << 30, demand, demand + 1},
		{demand, 2 * budget, 2 * budget / size * 3 / 4, 3 * budget / size},
	} {
		synctest.Test(t, func(t *testing.T) {
			rig, b := newTestRig(t), datapath.NewBudget(budget)
			defer rig.stop()
			b.ExtraLimit = int64(c.extraLimit)
			var held atomic.Int64
			released := make(chan struct{})
			take := rig.inlet(InletConfig{
				Role: "take", Capacity: 2 * demand, HandlerLoops: 2 * demand, TakesBuffers: true, BatchDemand: uint64(c.demand),
				Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { held.Add(1); <-released; return nil }),
			})
			done := rig.startEmitting(b, 3*demand, withBuffer(docbuffer.Bytes, size), func(o *send.Outlet) { rig.link(o, "make", "take", take, "n0") })
			time.Sleep(time.Second) // In virtual time, this returns once the senders are blocked.
			if n := int(held.Load()); n < c.minHeld || n > c.maxHeld {
				t.Errorf("%+v: the role holds %d records", c, n)
			}
			close(released)
			if err := <-done; err != nil || !b.Empty() {
				t.Errorf("%+v: got %v, and %d bytes are still held", c, err, b.Held())
			}
		})
	}
}

// remoteConn makes a pipe count as a connection to another node.
type remoteConn struct{ net.Conn }

func (remoteConn) RoundTrip() time.Duration { return 0 }

func TestLargeDocumentStaysOnItsNode(t *testing.T) {
	for size, isLocal := range map[int]bool{100: false, 100 << 10: true} {
		synctest.Test(t, func(t *testing.T) {
			rig, b := newTestRig(t), datapath.NewBudget(0)
			defer rig.stop()
			var mu sync.Mutex
			counts := make(map[topology.NodeID]int)
			connect := func(o *send.Outlet) {
				for _, node := range []topology.NodeID{"n1", "n0"} {
					count := stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
						mu.Lock()
						defer mu.Unlock()
						counts[node]++
						return nil
					})
					if rig.pipe = net.Pipe; node != "n0" {
						rig.pipe = func() (net.Conn, net.Conn) { a, b := net.Pipe(); return remoteConn{a}, b }
					}
					rig.link(o, "make", "take", rig.inlet(InletConfig{Role: "take", Handler: count, Capacity: 256, TakesBuffers: true}), node)
				}
			}
			if err := <-rig.startEmitting(b, 100, withBuffer(docbuffer.Bytes, size), connect); err != nil || (counts["n1"] == 0) != isLocal {
				t.Errorf("documents of %d bytes: got %v and %v, want all on n0: %v", size, err, counts, isLocal)
			}
		})
	}
}

func TestJournalSkipsQuickBuffers(t *testing.T) {
	const records = 20
	for name, c := range map[string]struct {
		callTime          time.Duration
		outputs           int
		isAllowed, stores bool
	}{
		"a quick call":                {5 * time.Millisecond, 1, true, false},
		"a slow call":                 {time.Second, 1, true, true},
		"a call on a busy machine":    {25 * time.Millisecond, 1, true, false},
		"several outputs":             {5 * time.Millisecond, 2, true, true},
		"a costly role is downstream": {5 * time.Millisecond, 1, false, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			jr := &expensiveRole{journal: newMapJournal(), allowsRepeats: c.isAllowed}
			jr.cfg.Capacity, jr.cfg.Handler = 1, stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) (err error) {
				time.Sleep(c.callTime) // The journal decides by this virtual duration.
				for range c.outputs {
					err = errors.Join(err, e.Emit(ctx, withBuffer(docbuffer.Array, 150<<10)))
				}
				return err
			})
			jr.start(t, &numberedReader{n: records})
			written := jr.finish(t)
			if stored := len(jr.journal.chunks); len(written) != records*c.outputs || c.stores && stored != records || !c.stores && stored > 0 {
				t.Errorf("%s: got %d outputs and %d entries, want entries: %v", name, len(written), stored, c.stores)
			}
		})
	}
}
