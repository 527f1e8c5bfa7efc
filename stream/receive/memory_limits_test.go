package receive

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/internal/meter"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// In steady state, the path tap, link, handler, link, sink allocates nothing per record. A busy machine may start
// another handler loop mid-run, which allocates its buffers once. A per-record cost would appear in every stretch of
// records, so the cheapest stretch counts. On a busy machine, the cost per batch is spread over fewer records, so this
// test belongs to the figures tier.
func TestAllocations(t *testing.T) {
	tier.In(t, tier.Figures)
	const stretch, stretches, bound = 50_000, 20, 0.25 // bound is in allocations per record
	r := newTestRig(t)
	defer r.stop()
	b := datapath.NewBudget(0)
	tap := r.outlet("tap", b, "", "map")
	mid := r.outlet("map", b, "", "sink")
	in := r.inlet(InletConfig{Role: "map", Handler: copier, Outlet: mid, Budget: b, Capacity: 512})
	end := r.inlet(InletConfig{Role: "sink", Handler: discardHandler, Budget: b, Capacity: 512})
	r.link(tap, "tap", "map", in, "n1")
	r.link(mid, "map", "sink", end, "n2")
	reader := &fixedSizeReader{body: make([]byte, 128)}
	s, done := r.source(tap, b, reader)
	at := func(n uint64) (acked, mallocs uint64) { // waits until at least n records are acked
		for s.Stats().Acked < n {
			time.Sleep(time.Millisecond) // polling without a pause would contend for the source's lock
		}
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return s.Stats().Acked, m.Mallocs
	}
	least := math.Inf(1)
	acked, before := at(stretch)
	for i := 0; i < stretches && least > bound; i++ {
		n, after := at(acked + stretch)
		least = min(least, float64(after-before)/float64(n-acked))
		acked, before = n, after
	}
	reader.stop.Store(true)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	tier.AtMost(t, "allocations a record over two hops", least, bound)
}

// randomSizeReader is a Reader of n records with random sizes.
type randomSizeReader struct {
	n, max, at int
	done       atomic.Int64
}

func (r *randomSizeReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	r.at++
	body := make([]byte, 1+rand.IntN(r.max))
	copy(body, fmt.Sprint(r.at))
	return stream.Out{Body: body}, nil, nil
}

func (r *randomSizeReader) Done(stream.Position, error) { r.done.Add(1) }
func (r *randomSizeReader) Close() error                { return nil }

// The memory that send windows pin stays within --memory plus one record per edge, for any record size. Two consecutive
// roles on one node do not deadlock when the budget is exhausted.
func TestMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const memory, size, n = 2 << 20, 700 << 10, 300
		r := newTestRig(t)
		b := datapath.NewBudget(memory)
		tap := r.outlet("tap", b, "", "map")
		tap.Config().Share = memory / 2
		mid := r.outlet("map", b, "", "sink")
		in := r.inlet(InletConfig{Role: "map", Handler: copier, Outlet: mid, Budget: b})
		slow := r.inlet(InletConfig{Role: "sink", Budget: b, Capacity: 1, Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
			time.Sleep(time.Millisecond)
			if held := b.Held(); held > memory+2*(size+wire.RecordOverheadMax) {
				t.Errorf("%d bytes held, the memory is %d and two edges have a record of %d each", held, memory, size)
			}
			return nil
		})})
		r.link(tap, "tap", "map", in, "n1")
		r.link(mid, "map", "sink", slow, "n2")
		reader := &randomSizeReader{n: n, max: size}
		_, done := r.source(tap, b, reader)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if got := reader.done.Load(); got != n {
			t.Errorf("%d records done, want %d", got, n)
		}
		if b.Held() != 0 {
			t.Errorf("%d bytes still pinned", b.Held())
		}
		r.stop()
	})
}

// Records that come back one by one for a retry pin only their own size. A pooled buffer for each would take sixteen
// times as much.
func TestRetriedRecordsPinLittleMemory(t *testing.T) {
	for _, size := range []int{100, 2051} {
		synctest.Test(t, func(t *testing.T) {
			const memory = 2 << 20
			r := newTestRig(t)
			b := datapath.NewBudget(memory)
			tap := r.outlet("tap", b, "", "sink")
			tap.Config().Share = memory / 2
			var well atomic.Bool
			for i := range 2 {
				in := r.inlet(InletConfig{Role: "sink", Budget: datapath.NewBudget(0), Capacity: 4096,
					Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
						if !well.Load() {
							return stream.Retry(0, errors.New("away"))
						}
						return nil
					})})
				r.link(tap, "tap", "sink", in, topology.NodeID(fmt.Sprint("n", i)))
			}
			reader := &randomSizeReader{n: 6000, max: size}
			_, done := r.source(tap, b, reader)
			most, back := int64(0), 0
			for range 300 {
				time.Sleep(time.Millisecond)
				most, back = max(most, b.Held()), max(back, tap.Stats()[0].Retries)
			}
			if most > memory || back < 300 { // storing a small record separately doubles its cost
				t.Errorf("%d bytes were held, %d records waited: want at most %d", most, back, memory)
			}
			well.Store(true)
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if b.Held() != 0 {
				t.Errorf("%d bytes still pinned", b.Held())
			}
			r.stop()
		})
	}
}

// One slow record does not pin its entire batch when memory is short.
func TestStuckRecordsAreCompacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const memory, n = 1 << 20, 20_000
		r := newTestRig(t)
		b := datapath.NewBudget(memory)
		tap := r.outlet("tap", b, "", "sink")
		release := make(chan struct{})
		var stuck atomic.Int64
		in := r.inlet(InletConfig{Role: "sink", Budget: b, Capacity: 64,
			Handler: stream.Each(func(ctx context.Context, rec stream.Record, _ stream.Emitter) error {
				if rec.ID.Seq%1000 == 0 { // one in each batch
					stuck.Add(1)
					select {
					case <-release:
					case <-ctx.Done():
					}
				}
				return nil
			})})
		r.link(tap, "tap", "sink", in, "n1")
		reader := &fixedSizeReader{body: make([]byte, 500)}
		s, done := r.source(tap, b, reader)
		for s.Stats().Read < n {
			time.Sleep(time.Millisecond)
		}
		if stuck.Load() < 10 {
			t.Fatalf("%d records are stuck, the test wants more", stuck.Load())
		}
		if s.Stats().Read-s.Stats().Acked > link.MaxWindowRecords {
			t.Errorf("%d records un-acked", s.Stats().Read-s.Stats().Acked)
		}
		close(release)
		reader.stop.Store(true)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if b.Held() != 0 {
			t.Errorf("%d bytes still pinned", b.Held())
		}
		r.stop()
	})
}

// Invalid frames from a receiver close the link with an error, and the records go to another link.
func TestHostileReceiver(t *testing.T) {
	ack := func(a wire.Ack) []byte { return a.Append(nil) }
	for name, frame := range map[string][]byte{
		"an ack of what was never sent": ack(wire.Ack{Acked: []wire.Range{{Lo: 5000, Hi: 6000}}}),
		"more taken than sent":          ack(wire.Ack{Taken: 1 << 40, Limit: 1 << 40}),
		"credit without bound":          ack(wire.Ack{Limit: 1 << 62}),
		"a frame that is no ack":        {byte(wire.TypeAck), 0, 0, 0, 2, 1, 0xff},
		"a frame of an unknown type":    {0x40, 0, 0, 0, 0},
		"a frame above its limit":       {byte(wire.TypeAck), 0xff, 0xff, 0xff, 0xff},
		"a batch on the ack direction":  {byte(wire.TypeBatch), 0, 0, 0, 0},
		"half a frame and then the end": {byte(wire.TypeNack), 0, 0, 0, 9, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestRig(t)
				b := datapath.NewBudget(0)
				tap := r.outlet("tap", b, "", "sink")
				ours, theirs := net.Pipe()
				ended := make(chan error, 1)
				r.group.Go(func() {
					link := topology.Link{Pipeline: "p", Edge: topology.Edge{From: "tap", To: "sink"}, To: "bad"}
					ended <- tap.Serve(r.ctx, ours, datapath.Hello{Link: link}, nil)
				})
				r.group.Go(func() {
					l, err := Accept(theirs)
					if err != nil {
						return
					}
					_, _ = theirs.Write(wire.HelloOK{Version: wire.Version, Limit: 10}.Append(nil))
					buf := make([]byte, wire.BatchBytes)
					_, _ = l.reader.Read(buf) // read one batch
					_, _ = theirs.Write(frame)
					if strings.HasPrefix(name, "half") {
						theirs.Close()
					}
				})
				_, done := r.source(tap, b, &numberedReader{n: 100})
				if err := <-ended; err == nil || errors.Is(err, context.Canceled) {
					t.Fatalf("the link ended with %v", err)
				}
				m := newMemorySink()
				in, _ := r.sink("sink", m)
				r.link(tap, "tap", "sink", in, "good")
				if err := <-done; err != nil {
					t.Fatal(err)
				}
				m.check(t, 100, identity)
				if b.Held() != 0 {
					t.Errorf("%d bytes still pinned", b.Held())
				}
				theirs.Close()
				r.stop()
			})
		})
	}
}

// Invalid frames from a sender close the link, and the inlet continues.
func TestHostileSender(t *testing.T) {
	hello := wire.Hello{Min: wire.Version, Max: wire.Version, Pipeline: "p", From: "tap", To: "sink", Boot: 1, Generation: 1}
	batch := func(first uint64, n int) []byte {
		c := &memory.Buffer{Data: make([]byte, wire.BatchPrefix)}
		for i := range n {
			c.AppendRecord(first+uint64(i), &wire.Record{Seq: uint64(i), Attempt: 1, Body: []byte("x")})
		}
		c.FinishFrame(false)
		return c.Data
	}
	broken := batch(0, 3)
	broken[len(broken)-2] = 0xff // corrupt the last record's length
	for name, frame := range map[string][]byte{
		"a batch that skips seqs":        batch(7, 1),
		"more records than the credit":   batch(0, 4000),
		"a batch of nothing":             {byte(wire.TypeBatch), 0, 0, 0, 13, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0},
		"a batch of 2 GiB":               {byte(wire.TypeBatch), 0x80, 0, 0, 0},
		"a record longer than its batch": broken,
		"a frame of an unknown type":     {0x41, 0, 0, 0, 0},
		"a cancel of an empty range":     wire.Cancel{Seqs: []wire.Range{{}}}.Append(nil),
		"a taken-ack of none taken":      wire.TakenAck{Below: 1}.Append(nil),
		"a second hello":                 hello.Append(nil),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestRig(t)
				in := r.inlet(InletConfig{Role: "sink", Handler: discardHandler})
				ours, theirs := net.Pipe()
				ended := make(chan error, 1)
				r.group.Go(func() {
					l, err := Accept(ours)
					if err != nil {
						ended <- err
						return
					}
					ended <- in.Serve(r.ctx, l, "bad")
				})
				if _, err := theirs.Write(hello.Append(nil)); err != nil {
					t.Fatal(err)
				}
				if typ, _, err := linkio.ReadFrame(bufio.NewReader(theirs), nil, 0); typ != wire.TypeHelloOK || err != nil {
					t.Fatalf("answer %v %v", typ, err)
				}
				r.group.Go(func() { _, _ = io.Copy(io.Discard, theirs) }) // discard the acks
				_, _ = theirs.Write(frame)                                // the link may be closed in the middle of the write
				if err := <-ended; err == nil || errors.Is(err, context.Canceled) {
					t.Errorf("the link ended with %v", err)
				}
				theirs.Close()
				if n := len(in.links); n != 0 {
					t.Errorf("%d links left", n)
				}
				r.stop()
			})
		})
	}
}

// A peer that opens a link and sends nothing is disconnected.
func TestSilentSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		defer theirs.Close()
		start := time.Now()
		if _, err := Accept(ours); err == nil || time.Since(start) != link.HelloTimeout {
			t.Errorf("accept: %v after %v", err, time.Since(start))
		}
	})
}

// timestampReader is a Reader of n records that contain the time at which they were read.
type timestampReader struct{ n int }

func (r *timestampReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.n--; r.n < 0 {
		return stream.Out{}, nil, io.EOF
	}
	return stream.Out{Body: binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))}, nil, nil
}

func (r *timestampReader) Done(stream.Position, error) {}
func (r *timestampReader) Close() error                { return nil }

// If one of four workers is ten times slower (50 ms instead of 5 ms), only its own capacity is lost. The throughput
// stays at 95% of what the four can do, and the p99 latency of the others, from the read to the handler's return, at
// most doubles.
func TestSlowWorker(t *testing.T) {
	run := func(slow time.Duration) (perSecond float64, p99 uint64) {
		synctest.Test(t, func(t *testing.T) {
			const workers, capacity, n = 4, 8, 20_000
			r := newTestRig(t)
			b := datapath.NewBudget(0)
			tap := r.outlet("tap", b, "", "map")
			var mu sync.Mutex
			var others meter.LatencyHistogram
			for i := range workers {
				d := 5 * time.Millisecond
				if i == 0 {
					d = slow
				}
				in := r.inlet(InletConfig{Role: "map", Budget: b, Capacity: capacity,
					Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
						time.Sleep(d)
						if i > 0 {
							mu.Lock()
							defer mu.Unlock()
							others.Observe(time.Since(time.Unix(0, int64(binary.BigEndian.Uint64(rec.Body)))))
						}
						return nil
					})})
				r.link(tap, "tap", "map", in, topology.NodeID(fmt.Sprint("n", i)))
			}
			s, done := r.source(tap, b, &timestampReader{n: n})
			start := time.Now()
			time.Sleep(2 * time.Second) // virtual time: measure the rate without the tail
			perSecond = float64(s.Stats().Acked) / time.Since(start).Seconds()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			p99 = send.Quantile(&others.Counts, 0.99)
			r.stop()
		})
		return perSecond, p99
	}
	equal, before := run(5 * time.Millisecond)
	one, after := run(50 * time.Millisecond)
	ceiling := equal * (3 + 0.1) / 4
	t.Logf("four equal: %.0f/s, p99 of three of them %d us; one slow: %.0f/s of %.0f/s, p99 of the others %d us",
		equal, before, one, ceiling, after)
	if one < 0.95*ceiling {
		t.Errorf("one of four 10 times slower: %.0f/s, want 95 %% of %.0f/s", one, ceiling)
	}
	if after > 2*before {
		t.Errorf("the others' p99 rose from %d to %d us", before, after)
	}
}
