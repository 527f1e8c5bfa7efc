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

	"weir/node/api"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// cluster is real nodes on a simulated network, in virtual time, for tests that need unexported names. All other tests of
// clusters use the lab of package sim.
type cluster struct {
	t      *testing.T
	net    *fault.Network
	ports  byte // given out
	secret []byte
	graph  topology.Pipeline
	ctx    context.Context
	group  sync.WaitGroup
	nodes  []*Node
}

// pipelineOf returns the pipeline p. Its first roles are taps, its last ones sinks, and the others handlers.
func pipelineOf(t *testing.T, graph string) topology.Pipeline {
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

// inCluster runs f with an empty cluster for one pipeline, and then has its nodes leave.
func inCluster(t *testing.T, graph string, f func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: fault.NewNetwork(1), secret: newSecret(), graph: pipelineOf(t, graph)}
		c.net.Impose(fault.Delay{Base: 300 * time.Microsecond, Jitter: 100 * time.Microsecond}, fault.Scope{})
		carrier, stopNetwork := context.WithCancel(context.Background())
		go func() { _ = c.net.Run(carrier) }() // ended by stopNetwork
		var leave context.CancelFunc
		c.ctx, leave = context.WithCancel(context.Background())
		defer func() { // also when f calls FailNow
			leave()
			c.group.Wait()
			stopNetwork()
			time.Sleep(time.Minute) // the timers of closed connections run out
		}()
		f(t, c)
	})
}

// config is that of a node at a new address. The first node begins the cluster.
func (c *cluster) config(roles ...Role) Config {
	c.ports++
	addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, c.ports}), 7411)
	cfg := Config{Secret: c.secret, Conn: c.net.Listen(addr.String(), addr), Roles: roles, Pipelines: []topology.Pipeline{c.graph}}
	if os.Getenv("WEIR_TEST_LOG") != "" {
		cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	if len(c.nodes) > 0 {
		cfg.Join = []string{c.nodes[0].Addr()}
	}
	return cfg
}

// add starts a node with the role; the returned func stops it alone.
func (c *cluster) add(role Role, edits ...func(*Config)) (n *Node, stop func()) {
	c.t.Helper()
	cfg := c.config(role)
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

// until asks the first node for the status until f accepts it, for at most 20 seconds of virtual time.
func (c *cluster) until(what string, f func(api.Status) bool) api.Status {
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

func finished(st api.Status) bool {
	return len(st.Pipelines) == 1 && st.Pipelines[0].State == "finished"
}

// numbered is a Tap of n records of JSON.
type numbered struct{ n int }

func (t numbered) Partitions(context.Context) ([]string, error) { return []string{"numbers"}, nil }

func (t numbered) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return &numberedReader{n: t.n}, nil
}

type numberedReader struct{ n, at int }

func (r *numberedReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	r.at++
	return stream.Out{Body: fmt.Appendf(nil, `{"id":%d}`, r.at-1)}, stream.Position(fmt.Append(nil, r.at)), nil
}

func (r *numberedReader) Done(stream.Position, error) {}
func (r *numberedReader) Close() error                { return nil }

// collect is a Sink that counts bodies.
type collect struct {
	mu     sync.Mutex
	bodies map[string]int
}

func newCollect() *collect { return &collect{bodies: make(map[string]int)} }

func (s *collect) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

func (s *collect) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range rs {
		s.bodies[string(r.Body)]++
	}
	return nil
}

func (s *collect) Close() error { return nil }

func (s *collect) copy() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.bodies)
}

// work is a handler that takes d a record and adds a mark; it counts.
func work(d time.Duration, count *atomic.Int64) stream.Handler {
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
