package node

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/fault"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// testCluster runs real nodes on a simulated network, in virtual time. It is for tests that need unexported names. All
// other cluster tests use the simulator in package sim.
type testCluster struct {
	t        *testing.T
	net      *fault.Network
	lastHost byte // last byte of the most recently assigned IP address
	secret   []byte
	def      topology.Pipeline // the pipeline that every node proposes
	ctx      context.Context
	group    sync.WaitGroup
	nodes    []*Node
}

// newTestPipeline returns a pipeline named p with the given graph. Roles without incoming edges are taps, roles
// without outgoing edges are sinks, and the rest are handlers.
func newTestPipeline(t *testing.T, graph string) topology.Pipeline {
	t.Helper()
	g, err := topology.Parse(graph)
	if err != nil {
		t.Fatal(err)
	}
	p := topology.Pipeline{Name: "p", Graph: g}
	for _, name := range g.Roles() {
		kind := topology.KindGo
		if len(g.In(name)) == 0 {
			kind = topology.KindTap
		} else if len(g.Out(name)) == 0 {
			kind = topology.KindSink
		}
		p.Roles = append(p.Roles, topology.Role{Name: name, Kind: kind})
	}
	return p
}

// withCluster runs f with an empty cluster for one pipeline, and afterwards makes all nodes leave.
func withCluster(t *testing.T, graph string, f func(t *testing.T, c *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, net: fault.NewNetwork(1), secret: newSecret(), def: newTestPipeline(t, graph)}
		c.net.Impose(fault.Delay{Base: 300 * time.Microsecond, Jitter: 100 * time.Microsecond}, fault.Scope{})
		netCtx, stopNetwork := context.WithCancel(context.Background())
		go func() { _ = c.net.Run(netCtx) }() // stopped by stopNetwork
		var leave context.CancelFunc
		c.ctx, leave = context.WithCancel(context.Background())
		defer func() { // also runs when f calls FailNow
			leave()
			c.group.Wait()
			stopNetwork()
			time.Sleep(time.Minute) // let the timers of closed connections expire
		}()
		f(t, c)
	})
}

// newConfig returns the config for a node at a new address. The first node bootstraps the cluster, and the others
// join it.
func (c *testCluster) newConfig(roles ...Role) Config {
	c.lastHost++
	addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, c.lastHost}), 7411)
	cfg := Config{Secret: c.secret, Conn: c.net.Listen(addr.String(), addr), Roles: roles, Pipelines: []topology.Pipeline{c.def}}
	if os.Getenv("WEIR_TEST_LOG") != "" {
		cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	if len(c.nodes) > 0 {
		cfg.Join = []string{c.nodes[0].Addr()}
	}
	return cfg
}

// addNode starts a node with the given role. stop makes just that node leave.
func (c *testCluster) addNode(role Role, edits ...func(*Config)) (n *Node, stop func()) {
	c.t.Helper()
	cfg := c.newConfig(role)
	for _, edit := range edits {
		edit(&cfg)
	}
	n, err := New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.nodes = append(c.nodes, n)
	ctx, cancel := context.WithCancel(c.ctx)
	done := make(chan struct{})
	c.group.Go(func() {
		defer close(done)
		if err := n.Run(ctx); err != nil {
			c.t.Errorf("node %s: %v", n.ID(), err)
		}
	})
	return n, func() { cancel(); <-done }
}

// waitFor polls the first node's status until f accepts it. It fails the test after 20 seconds of virtual time.
func (c *testCluster) waitFor(what string, f func(api.Status) bool) api.Status {
	c.t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		st, err := c.nodes[0].Status(c.ctx)
		if err == nil && f(st) {
			return st
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("this did not happen: %s\n%+v, %v", what, st, err)
		}
	}
}

func isFinished(st api.Status) bool {
	return len(st.Pipelines) == 1 && st.Pipelines[0].State == "finished"
}

// numberedTap is a Tap that emits n JSON records, with IDs from 0.
type numberedTap struct{ n int }

func (t numberedTap) Partitions(context.Context) ([]string, error) { return []string{"numbers"}, nil }

func (t numberedTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return &numberedReader{n: t.n}, nil
}

type numberedReader struct{ n, next int }

func (r *numberedReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.next == r.n {
		return stream.Out{}, nil, io.EOF
	}
	r.next++
	return stream.Out{Body: fmt.Appendf(nil, `{"id":%d}`, r.next-1)}, stream.Position(fmt.Append(nil, r.next)), nil
}

func (r *numberedReader) Done(stream.Position, error) {}
func (r *numberedReader) Close() error                { return nil }

// countingSink is a Sink that counts how often it has received each body.
type countingSink struct {
	mu     sync.Mutex
	bodies map[string]int
}

func newCountingSink() *countingSink { return &countingSink{bodies: make(map[string]int)} }

func (s *countingSink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

func (s *countingSink) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range rs {
		s.bodies[string(r.Body)]++
	}
	return nil
}

func (s *countingSink) Close() error { return nil }

func (s *countingSink) snapshot() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.bodies)
}

// delayHandler returns a handler that takes d for each record, increments count, and appends "+" to the body.
func delayHandler(d time.Duration, count *atomic.Int64) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		count.Add(1)
		return e.Emit(ctx, stream.Out{Body: append(append([]byte(nil), r.Body...), '+')})
	})
}
