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
	"weir/node"
	"weir/node/api"
	"weir/node/runner"
	"weir/sim/check"
	"weir/sim/fault"
	"weir/sim/load"
	"weir/stream"
	"weir/topology"
)

// lab is real nodes on a simulated network, in virtual time. A test starts and kills them, and changes their pipeline.
type lab struct {
	t       *testing.T
	net     *fault.Network
	first   topology.Pipeline
	secret  []byte
	seeds   []string
	group   sync.WaitGroup
	carrier sync.WaitGroup
	cancel  context.CancelFunc // of the network
	nodes   map[string]*labNode
	addrs   map[string]netip.AddrPort // of the last start of each node
	disks   string                    // the folder of the nodes' data dirs; "" = there are none
	bare    []string                  // nodes without a data dir where the others have one
	put     bool                      // the tap is put
	memory  int64                     // of each node; 0 = the default
	bug     stream.Bug                // planted in nodes with data dirs; "" = none
	wraps   consensus.Wraps           // of nodes with data dirs
	history *check.History            // of nodes with data dirs
}

type labNode struct {
	*node.Node
	port *fault.Port
	stop context.CancelCauseFunc
	done chan error // the result of Run
}

// inLab runs f in virtual time with an empty lab, and then ends its nodes.
func inLab(t *testing.T, graph string, f func(l *lab)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		l := &lab{t: t, net: fault.NewNetwork(1), secret: make([]byte, 32), cancel: cancel, history: check.NewHistory(),
			nodes: make(map[string]*labNode), addrs: make(map[string]netip.AddrPort)}
		l.first = l.pipeline(graph)
		l.net.Impose(fault.Delay{Base: lanDelay, Jitter: lanJitter}, fault.Scope{})
		l.carrier.Go(func() { _ = l.net.Run(ctx) })
		defer func() { // also when f calls FailNow
			for _, n := range l.nodes {
				n.stop(node.ErrKilled)
			}
			l.group.Wait()
			cancel()
			l.carrier.Wait()
			time.Sleep(lingerMax)
		}()
		f(l)
	})
}

// inTidyLab is inLab whose nodes leave in good order when f has returned.
func inTidyLab(t *testing.T, graph string, f func(t *testing.T, l *lab)) {
	inLab(t, graph, func(l *lab) {
		f(l.t, l)
		l.leave(slices.Collect(maps.Keys(l.nodes))...)
	})
}

// pipeline returns a version of the pipeline p. The names of the roles say their kinds.
func (l *lab) pipeline(graph string) topology.Pipeline {
	l.t.Helper()
	g, err := topology.Parse(graph)
	if err != nil {
		l.t.Fatal(err)
	}
	p := topology.Pipeline{Name: "p", Graph: g}
	kinds := map[string]topology.Kind{"tap": topology.KindTap, "sink": topology.KindSink, "log": topology.KindSink}
	for _, name := range []string{"a", "b", "c", "join", "log", "sink", "tap"} { // sorted
		if len(g.In(name))+len(g.Out(name)) > 0 {
			kind := kinds[name]
			if kind == "" {
				kind = topology.KindGo
			}
			r := topology.Role{Name: name, Kind: kind, Put: l.put && name == "tap"}
			if name == "join" {
				r.Gather = topology.GatherParts
			}
			p.Roles = append(p.Roles, r)
		}
	}
	return p
}

// start starts a node at a new address. The first node begins the cluster.
func (l *lab) start(id string, roles ...node.Role) *labNode {
	l.t.Helper()
	return l.startWith(func(*node.Config) {}, id, roles...)
}

// startWith is start for a node whose config is edited.
func (l *lab) startWith(edit func(*node.Config), id string, roles ...node.Role) *labNode {
	l.t.Helper()
	addr := labAddr(len(l.seeds) + 1)
	l.seeds = append(l.seeds, addr.String())
	return l.launch(edit, addr, id, roles)
}

// labAddr is the address of the nth node that is started, from 1.
func labAddr(n int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}), simPort)
}

// restart starts a node at the address that it had.
func (l *lab) restart(id string, roles ...node.Role) *labNode {
	l.t.Helper()
	return l.startAt(l.addrs[id], id, roles...)
}

func (l *lab) startAt(addr netip.AddrPort, id string, roles ...node.Role) *labNode {
	l.t.Helper()
	return l.launch(func(*node.Config) {}, addr, id, roles)
}

func (l *lab) launch(edit func(*node.Config), addr netip.AddrPort, id string, roles []node.Role) *labNode {
	l.t.Helper()
	seeds := slices.DeleteFunc(slices.Clone(l.seeds), func(s string) bool { return s == addr.String() })
	n := &labNode{port: l.net.Listen(id, addr), done: make(chan error, 1)}
	cfg := node.Config{ID: topology.NodeID(id), Secret: l.secret, Join: seeds, Roles: roles, Pipelines: []topology.Pipeline{l.first}, Conn: n.port}
	cfg.Memory = l.memory
	if os.Getenv("WEIR_TEST_LOG") != "" {
		cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	if l.disks != "" && !slices.Contains(l.bare, id) {
		cfg.DataDir = filepath.Join(l.disks, id)
		cfg.Hooks = load.HooksFor(l.history, cfg.ID)
		cfg.Hooks.Bug, cfg.Hooks.Log = l.bug, l.wraps
		cfg.Hooks.Letter = func(stream.Letter) {}
	}
	edit(&cfg)
	var err error
	if n.Node, err = node.New(cfg); err != nil {
		l.t.Fatal(err)
	}
	ctx, stop := context.WithCancelCause(context.Background())
	n.stop = stop
	l.group.Go(func() { n.done <- n.Run(ctx) })
	l.nodes[id], l.addrs[id] = n, addr
	return n
}

// role returns a role of the first version of the pipeline, for a test to edit before it starts a node.
func (l *lab) role(name string) *topology.Role {
	return &l.first.Roles[slices.IndexFunc(l.first.Roles, func(r topology.Role) bool { return r.Name == name })]
}

// shared lets all nodes of the tap share its partitions. takeover is that of topology.Role.
func (l *lab) shared(takeover time.Duration) {
	for i := range l.first.Roles {
		if r := &l.first.Roles[i]; r.Kind == topology.KindTap {
			r.Shared, r.Takeover = true, takeover
		}
	}
}

// kill ends a node at once, and waits until its data dir is free.
func (l *lab) kill(id string) {
	l.nodes[id].port.Crash()
	l.nodes[id].stop(node.ErrKilled)
	<-l.nodes[id].done
	delete(l.nodes, id)
}

// leave has nodes leave at the same time, and waits until they have. That may take leaveMax, and none may end with an error.
func (l *lab) leave(ids ...string) {
	l.t.Helper()
	for _, id := range ids {
		l.nodes[id].stop(context.Canceled)
	}
	late := time.After(leaveMax)
	for _, id := range ids {
		select {
		case err := <-l.nodes[id].done:
			if err != nil {
				l.t.Errorf("node %s: %v", id, err)
			}
			delete(l.nodes, id)
		case <-late:
			for _, n := range l.nodes {
				_ = n.port.Close() // never fails; a node that drains ends only without its socket
			}
			l.t.Fatalf("node %s has not left after %v", id, leaveMax)
		}
	}
}

// leaveMax is how long nodes whose work goes on may take to leave.
const leaveMax = 4 * runner.DrainQuiet

// until asks a node for the status until f accepts it, for at most a minute.
func (l *lab) until(at, what string, f func(api.Status) bool) api.Status {
	l.t.Helper()
	for range 600 {
		st, err := l.nodes[at].Status(context.Background())
		if err == nil && f(st) {
			return st
		}
		time.Sleep(100 * time.Millisecond)
	}
	st, err := l.nodes[at].Status(context.Background())
	l.t.Fatalf("this did not happen: %s\n%+v, %v", what, st, err)
	panic("not reached")
}

// loseQuorum kills two of three voters. It waits until a node has no quorum and knows of both deaths. Gossip probes
// the nodes in a random order, so no fixed time is enough.
func (l *lab) loseQuorum(at string, voters []string) {
	l.t.Helper()
	l.until(voters[2], "three voters at the one that stays", led(3))
	l.kill(voters[0])
	l.kill(voters[1])
	l.until(at, "no quorum, and two dead voters", func(st api.Status) bool { return !st.Quorum && dead(st, voters[0]) && dead(st, voters[1]) })
}

// dead reports whether gossip has found a node dead.
func dead(st api.Status, id string) bool {
	return slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.ID == id && n.State == "dead" })
}

// revise changes the graph through a node.
func (l *lab) revise(at, graph string) error {
	st, err := l.nodes[at].Status(context.Background())
	if err == nil {
		_, err = l.nodes[at].Apply(context.Background(), api.Revision{Pipeline: l.pipeline(graph), Version: st.Pipelines[0].Version})
	}
	return err
}

// apply changes the graph through a node, and waits until n1 has the new version.
func (l *lab) apply(at, graph string) {
	l.t.Helper()
	before := l.until(at, "status", func(api.Status) bool { return true }).Pipelines[0].Version
	if err := l.revise(at, graph); err != nil {
		l.t.Fatal(err)
	}
	l.until("n1", "the new version", func(now api.Status) bool { return now.Pipelines[0].Version > before })
}

func settled(st api.Status) bool { return len(st.Pipelines[0].Ending) == 0 }

// via returns a handler that takes 2 ms for a record and adds its name to it.
func via(name string) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if err := pause(ctx, 2*time.Millisecond); err != nil {
			return err
		}
		return e.Emit(ctx, stream.Out{Body: append(append([]byte(nil), r.Body...), name...)})
	})
}

// arrivals is a sink that counts records, by their number and by the handlers that they passed.
type arrivals struct {
	mu    sync.Mutex
	paths map[string]map[string]int // by number and path
	times map[string]int            // by path

	closed bool
}

func newArrivals() *arrivals {
	return &arrivals{paths: make(map[string]map[string]int), times: make(map[string]int)}
}

func (s *arrivals) Load(context.Context, uint64) ([]byte, error) { return nil, nil }
func (s *arrivals) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	return nil
}

func (s *arrivals) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range rs {
		body := string(r.Body)
		i := strings.IndexFunc(body+"-", func(c rune) bool { return c < '0' || c > '9' })
		if s.paths[body[:i]] == nil {
			s.paths[body[:i]] = make(map[string]int)
		}
		s.paths[body[:i]][body[i:]]++
		s.times[body[i:]]++
	}
	return nil
}

func (s *arrivals) ended() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

func (s *arrivals) by(path string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.times[path]
}

// check fails the test unless all numbers below n arrived. repeats allows that one arrives twice by one path.
func (s *arrivals) check(t *testing.T, n int, repeats bool) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.paths) != n {
		t.Errorf("%d of %d records arrived", len(s.paths), n)
	}
	for number, paths := range s.paths {
		for path, times := range paths {
			if times > 1 && !repeats {
				t.Errorf("record %s arrived %d times by %q", number, times, path)
			}
		}
	}
}

func finished(st api.Status) bool {
	return len(st.Pipelines) == 1 && st.Pipelines[0].State == "finished"
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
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
