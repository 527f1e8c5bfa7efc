package receive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/send"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// testRig runs a pipeline within one process, with its roles connected by in-memory links.
type testRig struct {
	t      testing.TB
	ctx    context.Context
	cancel context.CancelFunc
	group  sync.WaitGroup
	gen    atomic.Uint64
	failed chan string // receives the reasons that outlets pass to Fail
	pipe   func() (net.Conn, net.Conn)
}

func newTestRig(t testing.TB) *testRig {
	r := &testRig{t: t, failed: make(chan string, 8), pipe: net.Pipe} // one slot for each outlet of a test
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

func (r *testRig) stop() {
	r.cancel()
	r.group.Wait()
}

func (r *testRig) outlet(role string, b *datapath.Budget, mode topology.Send, to ...string) *send.Outlet {
	var edges []topology.Edge
	for _, role2 := range to {
		edges = append(edges, topology.Edge{From: role, To: role2})
	}
	return send.NewOutlet(send.OutletConfig{
		Pipeline: "p", Role: role, Edges: edges, Send: mode, Budget: b,
		Fail: func(_, reason string, exit int) { r.failed <- fmt.Sprintf("%s (exit %d)", reason, exit) },
	})
}

func (r *testRig) inlet(cfg InletConfig) *Inlet {
	if cfg.Budget == nil {
		cfg.Budget = datapath.NewBudget(0)
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	in := NewInlet(cfg)
	r.group.Go(func() { _ = in.Run(r.ctx) })
	return in
}

func (r *testRig) sink(role string, s stream.Sink) (*Inlet, *sinkhandler.Handler) {
	h := sinkhandler.New(sinkhandler.Config{Sink: s})
	return r.inlet(InletConfig{Role: role, Handler: h, Serial: true, OnLowWater: h.ForgetBelow}), h
}

// testLink is a link that a test can break or drain.
type testLink struct {
	sever   func() // simulates a broken connection
	drain   chan struct{}
	drained chan error
}

func (r *testRig) link(o *send.Outlet, from, to string, in *Inlet, node topology.NodeID) *testLink {
	return r.linkFrom("n0", o, from, to, in, node)
}

func (r *testRig) linkFrom(self topology.NodeID, o *send.Outlet, from, to string, in *Inlet, node topology.NodeID) *testLink {
	return r.linkOf(self, o, topology.Edge{From: from, To: to}, in, node)
}

func (r *testRig) linkOf(self topology.NodeID, o *send.Outlet, edge topology.Edge, in *Inlet, node topology.NodeID) *testLink {
	return r.linkServed(r.ctx, self, o, edge, in, node)
}

// linkServed opens a link whose receiving end is served until ctx is done.
func (r *testRig) linkServed(
	ctx context.Context, self topology.NodeID, o *send.Outlet, edge topology.Edge, in *Inlet, node topology.NodeID,
) *testLink {
	a, b := r.pipe()
	l := &testLink{drain: make(chan struct{}), drained: make(chan error, 1)}
	l.sever = func() { a.Close(); b.Close() }
	h := datapath.Hello{Link: topology.Link{Pipeline: "p", Edge: edge, From: self, To: node}, Boot: 1, Generation: r.gen.Add(1)}
	r.group.Go(func() { l.drained <- o.Serve(r.ctx, a, h, l.drain) })
	r.group.Go(func() {
		inc, err := Accept(b)
		if err == nil {
			_ = in.Serve(ctx, inc, self)
		}
	})
	return l
}

func (r *testRig) source(o *send.Outlet, b *datapath.Budget, reader stream.Reader) (*send.Source, chan error) {
	s := send.NewSource(send.SourceConfig{ID: 1, Gen: 1, Partition: "test", Reader: reader, Outlet: o, Budget: b})
	done := make(chan error, 1)
	r.group.Go(func() { done <- s.Run(r.ctx, r.ctx) })
	return s, done
}

// numberedReader is a Reader of n numbered records.
type numberedReader struct {
	n, at int
	buf   []byte

	mu   sync.Mutex
	done int
}

func (r *numberedReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	r.buf = fmt.Appendf(r.buf[:0], "record %d", r.at)
	r.at++
	return stream.Out{Body: r.buf}, stream.Position(r.buf), nil
}

func (r *numberedReader) Done(stream.Position, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.done++
}

func (r *numberedReader) Close() error { return nil }

// memorySink is a Sink that counts the bodies written to it. If stalled is not nil, Write waits for it.
type memorySink struct {
	mu      sync.Mutex
	bodies  map[string]int
	headers map[string]map[string]string // by body, for records that have headers
	stalled chan struct{}
}

func newMemorySink() *memorySink {
	return &memorySink{bodies: make(map[string]int), headers: make(map[string]map[string]string)}
}

func (m *memorySink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

func (m *memorySink) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	if m.stalled != nil {
		select {
		case <-m.stalled:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range rs {
		m.bodies[string(r.Body)]++
		if r.Header != nil {
			m.headers[string(r.Body)] = r.Header
		}
	}
	return nil
}

func (m *memorySink) Close() error { return nil }

// check fails the test unless the sink has each of n numbered records, transformed by f. It returns the number of
// duplicates.
func (m *memorySink) check(t testing.TB, n int, f func(string) string) (repeated int) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range n {
		body := f(fmt.Sprintf("record %d", i))
		if m.bodies[body] == 0 {
			t.Fatalf("%q is lost", body)
		}
		repeated += m.bodies[body] - 1
	}
	if len(m.bodies) != n {
		t.Fatalf("%d different records at the sink, want %d", len(m.bodies), n)
	}
	return repeated
}

func identity(s string) string { return s }

// appendBang is a handler that appends "!" to each record.
var appendBang = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
	return e.Emit(ctx, stream.Out{Body: append(append([]byte(nil), r.Body...), '!')})
})

func withBang(s string) string { return s + "!" }

func TestRecordsFlowFromTapToSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		mid := r.outlet("map", b, "", "sink")
		in := r.inlet(InletConfig{Role: "map", Handler: appendBang, Outlet: mid, Budget: b})
		m := newMemorySink()
		sink, h := r.sink("sink", m)
		r.link(tap, "tap", "map", in, "n1")
		r.link(mid, "map", "sink", sink, "n2")
		const n = 20_000
		reader := &numberedReader{n: n}
		s, done := r.source(tap, b, reader)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if rep := m.check(t, n, withBang); rep != 0 {
			t.Errorf("%d records came twice", rep)
		}
		synctest.Wait() // the last Reader.Done may come after Run has returned
		if st := s.Stats(); st.Read != n || st.Acked != n || !st.Done || reader.done != n || st.Lines != n {
			t.Errorf("source: %+v, reader done %d", st, reader.done)
		}
		if st := h.Stats(); st != (sinkhandler.Stats{Records: n, Lines: n}) {
			t.Errorf("sink: %+v", st)
		}
		time.Sleep(50 * time.Millisecond) // virtual time: lets the last low-water mark arrive
		for _, o := range []*send.Outlet{tap, mid} {
			if st := o.Stats()[0]; st.Inflight != 0 || st.CreditUsed != 0 || st.Records != n ||
				st.Deliveries != n || st.Redelivered != 0 || st.Pinned != 0 {
				t.Errorf("%s: %+v", o.Config().Role, st)
			} else if got := sum(st.Latency[:]); got != n {
				t.Errorf("%s: %d latencies, want %d", o.Config().Role, got, n)
			}
		}
		if b.Held() != 0 {
			t.Errorf("%d bytes still pinned", b.Held())
		}
		r.stop()
	})
}

func sum(ns []uint64) (total uint64) {
	for _, n := range ns {
		total += n
	}
	return total
}

// Links break at arbitrary moments. Their unacked records go to other links, and nothing is lost.
func TestBrokenLinksLoseNoRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		m := newMemorySink()
		sink, h := r.sink("sink", m)
		slow := stream.Each(func(ctx context.Context, rec stream.Record, e stream.Emitter) error {
			time.Sleep(time.Millisecond)
			return handleOne(ctx, appendBang, rec, e)
		})
		var links []*testLink
		var ins []*Inlet
		for i := range 3 {
			mid := r.outlet("map", b, "", "sink")
			in := r.inlet(InletConfig{Role: "map", Handler: slow, Outlet: mid, Budget: b, Capacity: 10})
			r.linkFrom(topology.NodeID(fmt.Sprint("n", i)), mid, "map", "sink", sink, "n9")
			links = append(links, r.link(tap, "tap", "map", in, topology.NodeID(fmt.Sprint("n", i))))
			ins = append(ins, in)
		}
		const n = 5_000
		_, done := r.source(tap, b, &numberedReader{n: n})
		for i := range 12 {
			time.Sleep(20 * time.Millisecond)
			k := i % 3
			links[k].sever()
			<-links[k].drained
			links[k] = r.link(tap, "tap", "map", ins[k], topology.NodeID(fmt.Sprint("n", k)))
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		repeated := m.check(t, n, withBang)
		st := tap.Stats()[0]
		if st.Redelivered == 0 || st.Deliveries != st.Records+st.Redelivered {
			t.Errorf("cut 12 links: %+v", st)
		}
		if dup := h.Stats().Duplicates; repeated != 0 || dup == 0 || dup > st.Redelivered {
			t.Errorf("the sink dropped %d, %d are there twice; %d were redelivered", dup, repeated, st.Redelivered)
		}
		if st.FirstRedelivered.IsZero() {
			t.Error("no time of the first redelivered ack")
		}
		if b.Held() != 0 {
			t.Errorf("%d bytes still pinned", b.Held())
		}
		r.stop()
	})
}

// A stalled sink stops the tap within its window. After the stall, all records arrive.
func TestBackpressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		m := newMemorySink()
		m.stalled = make(chan struct{})
		sink, _ := r.sink("sink", m)
		r.link(tap, "tap", "sink", sink, "n1")
		const n = 50_000
		s, done := r.source(tap, b, &numberedReader{n: n})
		time.Sleep(60 * time.Second)
		at := s.Stats()
		if at.Read > link.MaxWindowRecords+1 {
			t.Errorf("the tap read %d records before a stalled sink; the window is %d", at.Read, link.MaxWindowRecords)
		}
		time.Sleep(60 * time.Second)
		if later := s.Stats(); later.Read != at.Read {
			t.Errorf("the tap read on while stalled: %d, then %d", at.Read, later.Read)
		}
		close(m.stalled)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		m.check(t, n, identity)
		r.stop()
	})
}

// A nacked record goes to another node. It gets three attempts, and redeliveries do not count as attempts.
func TestNackedRecordGoesToAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		var mu sync.Mutex
		attempts := map[string][]string{}
		for _, node := range []topology.NodeID{"n1", "n2"} {
			in := r.inlet(InletConfig{Role: "map", Budget: b, Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
				if rec.Attempt == 3 {
					time.Sleep(time.Second) // record 9 is retried before this error stops the run
				}
				mu.Lock()
				defer mu.Unlock()
				body := string(rec.Body)
				attempts[body] = append(attempts[body], fmt.Sprintf("%s/%d", node, rec.Attempt))
				if body == "record 7" || body == "record 9" && rec.Attempt == 1 {
					return errors.New("cannot parse")
				}
				return nil
			})})
			r.link(tap, "tap", "map", in, node)
		}
		synctest.Wait() // wait until both links are open
		r.source(tap, b, &numberedReader{n: 20})
		reason := <-r.failed
		if want := "role map failed 3 times on record 7 of its source, \"record 7\": cannot parse (exit 0)"; reason != want {
			t.Errorf("reason %q, want %q", reason, want)
		}
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		if a := attempts["record 9"]; len(a) != 2 || a[0][:2] == a[1][:2] {
			t.Errorf("record 9 failed once: attempts %v, want two on two nodes", a)
		}
		if a := attempts["record 7"]; len(a) != 3 || a[2][3:] != "3" {
			t.Errorf("record 7 fails always: attempts %v, want three", a)
		}
		r.stop()
	})
}

// A configuration error stops the run at the first record.
func TestConfigErrorStopsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "map")
		in := r.inlet(InletConfig{Role: "map", Budget: b, Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
			return &stream.ConfigError{Err: errors.New("nosuch: not found")}
		})})
		r.link(tap, "tap", "map", in, "n1")
		r.source(tap, b, &numberedReader{n: 1})
		if got, want := <-r.failed, "role map: nosuch: not found (exit 78)"; got != want {
			t.Errorf("reason %q, want %q", got, want)
		}
		r.stop()
	})
}

// With "send: copy" each downstream role gets a record, and with "send: split" one of them does. The ack waits for all
// copies.
func TestFanOut(t *testing.T) {
	for _, send := range []topology.Send{topology.SendCopy, topology.SendSplit} {
		t.Run(string(send), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestRig(t)
				b := datapath.NewBudget(0)
				tap := r.outlet("tap", b, send, "a", "b")
				ma, mb := newMemorySink(), newMemorySink()
				ia, _ := r.sink("a", ma)
				ib, _ := r.sink("b", mb)
				r.link(tap, "tap", "a", ia, "n1")
				const n = 10_000
				s, done := r.source(tap, b, &numberedReader{n: n})
				if send == topology.SendCopy {
					time.Sleep(time.Second)
					if st := s.Stats(); st.Acked != 0 {
						t.Errorf("%d records acked while role b has no node", st.Acked)
					}
				}
				r.link(tap, "tap", "b", ib, "n2")
				if err := <-done; err != nil {
					t.Fatal(err)
				}
				if send == topology.SendCopy {
					ma.check(t, n, identity)
					mb.check(t, n, identity)
				} else if len(ma.bodies)+len(mb.bodies) != n {
					t.Errorf("split: %d + %d records, want %d together", len(ma.bodies), len(mb.bodies), n)
				}
				r.stop()
			})
		})
	}
}

// A link that is removed from the layout drains, and none of its records is redelivered.
func TestDrainedLinkRedeliversNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		m := newMemorySink()
		sink, _ := r.sink("sink", m)
		first := r.link(tap, "tap", "sink", sink, "n1")
		const n = 30_000
		s, done := r.source(tap, b, &numberedReader{n: n})
		for s.Stats().Acked < 100 {
			time.Sleep(time.Microsecond)
		}
		close(first.drain)
		if err := <-first.drained; !errors.Is(err, send.ErrDrained) {
			t.Errorf("drained link ended with %v", err)
		}
		r.link(tap, "tap", "sink", sink, "n1")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if rep := m.check(t, n, identity); rep != 0 || tap.Stats()[0].Redelivered != 0 {
			t.Errorf("%d repeated, %+v", rep, tap.Stats()[0])
		}
		r.stop()
	})
}

// Of two generations of a link, the higher one stays open. A lower one is rejected.
func TestNewerLinkGenerationWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		b := datapath.NewBudget(0)
		tap := r.outlet("tap", b, "", "sink")
		m := newMemorySink()
		m.stalled = make(chan struct{})
		sink, _ := r.sink("sink", m)
		older := r.link(tap, "tap", "sink", sink, "n1")
		_, done := r.source(tap, b, &numberedReader{n: 100})
		synctest.Wait()
		r.link(tap, "tap", "sink", sink, "n1")
		if err := <-older.drained; err == nil {
			t.Error("the older generation ended without an error")
		}
		synctest.Wait()
		counter := func(name string) uint64 { return reflect.ValueOf(sink.credit).FieldByName(name).Uint() }
		if c := sink.credit; len(sink.links) != 1 || counter("activeLinks") > 1 || counter("unused") > c.Total+1 {
			t.Errorf("with the newer generation: %d links, credit %+v", len(sink.links), c)
		}
		r.gen.Add(^uint64(1)) // simulate a delayed HELLO
		late := r.link(tap, "tap", "sink", sink, "n1")
		var refused *datapath.Refused
		if err := <-late.drained; !errors.As(err, &refused) {
			t.Errorf("an older generation: %v, want a refusal", err)
		}
		close(m.stalled)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		m.check(t, 100, identity)
		r.stop()
	})
}

type discardSink struct{}

func (discardSink) Load(context.Context, uint64) ([]byte, error)              { return nil, nil }
func (discardSink) Write(context.Context, []stream.Record, stream.Seen) error { return nil }
func (discardSink) Close() error                                              { return nil }
