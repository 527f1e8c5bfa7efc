package sim

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus"
	"weir/internal/fault"
	"weir/node"
	"weir/node/api"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// testCluster runs real nodes on a simulated network, in virtual time, for tests that need more control than a
// Scenario gives. The test starts and kills the nodes itself, supplies their roles, and changes their pipeline.
type testCluster struct {
	t         *testing.T
	net       *fault.Network
	initial   topology.Pipeline // the pipeline that nodes are started with
	secret    []byte
	joinAddrs []string
	nodeGroup sync.WaitGroup
	netGroup  sync.WaitGroup
	cancel    context.CancelFunc // stops the network
	nodes     map[string]*testNode
	addrs     map[string]netip.AddrPort // by node: the address of its latest start
	dataRoot  string                    // parent of the nodes' data directories; empty if they have none
	diskless  []string                  // nodes that get no data directory even if dataRoot is set
	tapIsPut  bool                      // newPipeline makes the tap receive its records from "weir put"
	memory    int64                     // each node's limit in bytes; 0 selects the default
	bug       datapath.Bug              // planted in nodes with data directories; empty for none
	wraps     consensus.Wraps           // intercepts the consensus layer of nodes with data directories
	history   *check.History            // the events of nodes with data directories
}

// testNode is a running node of a testCluster.
type testNode struct {
	*node.Node
	port *fault.Port
	stop context.CancelCauseFunc
	done chan error // receives the result of Run
}

// withCluster calls f in virtual time, with a cluster that has no nodes yet. Afterwards it kills all nodes.
func withCluster(t *testing.T, graph string, f func(tc *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		tc := &testCluster{t: t, net: fault.NewNetwork(1), secret: make([]byte, 32), cancel: cancel, history: check.NewHistory(),
			nodes: make(map[string]*testNode), addrs: make(map[string]netip.AddrPort)}
		tc.initial = tc.newPipeline(graph)
		tc.net.Impose(fault.Delay{Base: lanDelay, Jitter: lanJitter}, fault.Scope{})
		tc.netGroup.Go(func() { _ = tc.net.Run(ctx) })
		defer func() { // also runs if f calls FailNow
			for _, n := range tc.nodes {
				n.stop(node.ErrKilled)
			}
			tc.nodeGroup.Wait()
			cancel()
			tc.netGroup.Wait()
			time.Sleep(maxTimerLinger)
		}()
		f(tc)
	})
}

// withGracefulCluster is like withCluster, but after f has returned, all nodes must shut down gracefully.
func withGracefulCluster(t *testing.T, graph string, f func(t *testing.T, tc *testCluster)) {
	withCluster(t, graph, func(tc *testCluster) {
		f(tc.t, tc)
		tc.leave(slices.Collect(maps.Keys(tc.nodes))...)
	})
}

// newPipeline returns the pipeline "p" with the given graph. A role's name determines its kind: "tap" is a tap, "sink"
// and "log" are sinks, "join" is a merge, and "a", "b" and "c" are handlers.
func (tc *testCluster) newPipeline(graph string) topology.Pipeline {
	tc.t.Helper()
	g, err := topology.Parse(graph)
	if err != nil {
		tc.t.Fatal(err)
	}
	p := topology.Pipeline{Name: "p", Graph: g}
	kinds := map[string]topology.Kind{"tap": topology.KindTap, "sink": topology.KindSink, "log": topology.KindSink}
	for _, name := range []string{"a", "b", "c", "join", "log", "sink", "tap"} { // sorted
		if len(g.In(name))+len(g.Out(name)) > 0 {
			kind := kinds[name]
			if kind == "" {
				kind = topology.KindGo
			}
			r := topology.Role{Name: name, Kind: kind, Put: tc.tapIsPut && name == "tap"}
			if name == "join" {
				r.Assembly = topology.AssemblyParts
			}
			p.Roles = append(p.Roles, r)
		}
	}
	return p
}

// start starts a node at a new address. The first node creates the cluster.
func (tc *testCluster) start(id string, roles ...node.Role) *testNode {
	tc.t.Helper()
	return tc.startWith(func(*node.Config) {}, id, roles...)
}

// startWith is like start, but calls edit on the node's config first.
func (tc *testCluster) startWith(edit func(*node.Config), id string, roles ...node.Role) *testNode {
	tc.t.Helper()
	addr := testAddr(len(tc.joinAddrs) + 1)
	tc.joinAddrs = append(tc.joinAddrs, addr.String())
	return tc.launch(edit, addr, id, roles)
}

// testAddr returns the address of the nth node to be started, counting from 1.
func testAddr(n int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}), simPort)
}

// restart starts a node at its previous address.
func (tc *testCluster) restart(id string, roles ...node.Role) *testNode {
	tc.t.Helper()
	return tc.startAt(tc.addrs[id], id, roles...)
}

func (tc *testCluster) startAt(addr netip.AddrPort, id string, roles ...node.Role) *testNode {
	tc.t.Helper()
	return tc.launch(func(*node.Config) {}, addr, id, roles)
}

func (tc *testCluster) launch(edit func(*node.Config), addr netip.AddrPort, id string, roles []node.Role) *testNode {
	tc.t.Helper()
	seeds := slices.DeleteFunc(slices.Clone(tc.joinAddrs), func(s string) bool { return s == addr.String() })
	n := &testNode{port: tc.net.Listen(id, addr), done: make(chan error, 1)}
	cfg := node.Config{ID: topology.NodeID(id), Secret: tc.secret, Join: seeds, Roles: roles, Pipelines: []topology.Pipeline{tc.initial}, Conn: n.port}
	cfg.Memory = tc.memory
	if os.Getenv("WEIR_TEST_LOG") != "" {
		cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	if tc.dataRoot != "" && !slices.Contains(tc.diskless, id) {
		cfg.DataDir = filepath.Join(tc.dataRoot, id)
		cfg.Hooks = load.HooksFor(tc.history, cfg.ID)
		cfg.Hooks.Bug, cfg.Hooks.Log = tc.bug, tc.wraps
		cfg.Hooks.Letter = func(stream.Letter) {}
	}
	edit(&cfg)
	var err error
	if n.Node, err = node.New(cfg); err != nil {
		tc.t.Fatal(err)
	}
	ctx, stop := context.WithCancelCause(context.Background())
	n.stop = stop
	tc.nodeGroup.Go(func() { n.done <- n.Run(ctx) })
	tc.nodes[id], tc.addrs[id] = n, addr
	return n
}

// role returns a role of the initial pipeline, which a test may edit before it starts a node.
func (tc *testCluster) role(name string) *topology.Role {
	return &tc.initial.Roles[slices.IndexFunc(tc.initial.Roles, func(r topology.Role) bool { return r.Name == name })]
}

// shareTapPartitions makes all nodes of the tap share its partitions. takeover sets topology.Role.Takeover.
func (tc *testCluster) shareTapPartitions(takeover time.Duration) {
	for i := range tc.initial.Roles {
		if r := &tc.initial.Roles[i]; r.Kind == topology.KindTap {
			r.Shared, r.Takeover = true, takeover
		}
	}
}

// kill stops a node immediately, and waits until it has released its data directory.
func (tc *testCluster) kill(id string) {
	tc.nodes[id].port.Crash()
	tc.nodes[id].stop(node.ErrKilled)
	<-tc.nodes[id].done
	delete(tc.nodes, id)
}

// leave drains the nodes concurrently, and waits for them. The test fails if one returns an error or takes longer than
// leaveTimeout.
func (tc *testCluster) leave(ids ...string) {
	tc.t.Helper()
	for _, id := range ids {
		tc.nodes[id].stop(context.Canceled)
	}
	timeout := time.After(leaveTimeout)
	for _, id := range ids {
		select {
		case err := <-tc.nodes[id].done:
			if err != nil {
				tc.t.Errorf("node %s: %v", id, err)
			}
			delete(tc.nodes, id)
		case <-timeout:
			for _, n := range tc.nodes {
				_ = n.port.Close() // never fails; a stuck draining node exits only when it loses its socket
			}
			tc.t.Fatalf("node %s has not left after %v", id, leaveTimeout)
		}
	}
}

// leaveTimeout is how long nodes may take to drain while the pipeline keeps working.
const leaveTimeout = 4 * stuckDrainTimeout

// waitFor polls the status of node id until cond is true, and returns that status. It fails the test after a minute,
// with what as the description of the condition.
func (tc *testCluster) waitFor(id, what string, cond func(api.Status) bool) api.Status {
	tc.t.Helper()
	for range 600 {
		st, err := tc.nodes[id].Status(context.Background())
		if err == nil && cond(st) {
			return st
		}
		time.Sleep(100 * time.Millisecond)
	}
	st, err := tc.nodes[id].Status(context.Background())
	tc.t.Fatalf("this did not happen: %s\n%+v, %v", what, st, err)
	panic("not reached")
}

// loseQuorum kills two of three voters, and waits until observer has no quorum and knows of both deaths. No fixed delay
// would do, because gossip probes the nodes in random order.
func (tc *testCluster) loseQuorum(observer string, voters []string) {
	tc.t.Helper()
	tc.waitFor(voters[2], "three voters at the one that stays", hasVoters(3))
	tc.kill(voters[0])
	tc.kill(voters[1])
	tc.waitFor(observer, "no quorum, and two dead voters", func(st api.Status) bool { return !st.Quorum && isDead(st, voters[0]) && isDead(st, voters[1]) })
}

// isDead reports whether gossip has declared a node dead.
func isDead(st api.Status, id string) bool {
	return slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.ID == id && n.State == "dead" })
}

// tryApply changes the graph through node id.
func (tc *testCluster) tryApply(id, graph string) error {
	st, err := tc.nodes[id].Status(context.Background())
	if err == nil {
		_, err = tc.nodes[id].Apply(context.Background(), api.Revision{Pipeline: tc.newPipeline(graph), Version: st.Pipelines[0].Version})
	}
	return err
}

// apply changes the graph through node id, and waits until n1 has the new version.
func (tc *testCluster) apply(id, graph string) {
	tc.t.Helper()
	before := tc.waitFor(id, "status", func(api.Status) bool { return true }).Pipelines[0].Version
	if err := tc.tryApply(id, graph); err != nil {
		tc.t.Fatal(err)
	}
	tc.waitFor("n1", "the new version", func(now api.Status) bool { return now.Pipelines[0].Version > before })
}

// isChangeComplete reports whether all roles and edges of earlier versions of the pipeline have ended.
func isChangeComplete(st api.Status) bool { return len(st.Pipelines[0].Ending) == 0 }

// appendName returns a handler that takes 2 ms per record, and appends name to the body. A body thus consists of a
// number followed by its path: the names of the handlers that it has passed.
func appendName(name string) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if err := sleepCtx(ctx, 2*time.Millisecond); err != nil {
			return err
		}
		return e.Emit(ctx, stream.Out{Body: append(append([]byte(nil), r.Body...), name...)})
	})
}

// countingSink is a sink that counts records by their number and their path (see appendName).
type countingSink struct {
	mu       sync.Mutex
	byNumber map[string]map[string]int // by number, then path
	byPath   map[string]int

	closed bool
}

func newCountingSink() *countingSink {
	return &countingSink{byNumber: make(map[string]map[string]int), byPath: make(map[string]int)}
}

func (s *countingSink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }
func (s *countingSink) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	return nil
}

func (s *countingSink) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range rs {
		body := string(r.Body)
		i := strings.IndexFunc(body+"-", func(c rune) bool { return c < '0' || c > '9' })
		if s.byNumber[body[:i]] == nil {
			s.byNumber[body[:i]] = make(map[string]int)
		}
		s.byNumber[body[:i]][body[i:]]++
		s.byPath[body[i:]]++
	}
	return nil
}

func (s *countingSink) isClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

// countVia returns how many records have arrived by the given path.
func (s *countingSink) countVia(path string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byPath[path]
}

// checkAllArrived fails the test unless n distinct numbers have arrived. Unless allowRepeats is set, it also fails if a
// number has arrived twice by the same path.
func (s *countingSink) checkAllArrived(t *testing.T, n int, allowRepeats bool) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byNumber) != n {
		t.Errorf("%d of %d records arrived", len(s.byNumber), n)
	}
	for number, paths := range s.byNumber {
		for path, times := range paths {
			if times > 1 && !allowRepeats {
				t.Errorf("record %s arrived %d times by %q", number, times, path)
			}
		}
	}
}

func isFinished(st api.Status) bool {
	return len(st.Pipelines) == 1 && st.Pipelines[0].State == "finished"
}

// sleepCtx waits for d, or until ctx is done.
func sleepCtx(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return context.Cause(ctx)
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
