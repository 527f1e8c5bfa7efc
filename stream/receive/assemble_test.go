package receive

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// testCluster is a pipeline in which each role can have several nodes, which tests crash and restart.
type testCluster struct {
	t        testing.TB
	rig      *testRig
	budget   *datapath.Budget
	pipeline topology.Pipeline
	hooks    *datapath.Hooks
	dead     deadLetterStore
	tap      *send.Outlet
	roles    map[string]testRole
	nodes    map[topology.NodeID]*testNode
	keyed    bool // all edges have a key; set if the test's name contains "Keyed"
	attempts int  // for each role
}

// testRole describes what the nodes of a role do.
type testRole struct {
	handler stream.Handler
	sink    *sinkhandler.Handler
	gather  *datapath.Assembly

	capacity int
	deadline time.Duration
}

// testNode is a node that serves one role. Its ID is the role's name followed by a number.
type testNode struct {
	id      topology.NodeID
	role    string
	in      *Inlet
	out     *send.Outlet
	links   []*testLink
	cancel  context.CancelFunc
	stopped chan struct{} // closed when all handlers of the node have returned
	killed  bool
}

func newTestCluster(t testing.TB, graph string, roles map[string]testRole) *testCluster {
	cl := &testCluster{t: t, attempts: 3, rig: newTestRig(t), budget: datapath.NewBudget(0), roles: roles, nodes: make(map[topology.NodeID]*testNode)}
	cl.setGraph(graph)
	cl.keyed = strings.Contains(t.Name(), "Keyed")
	cl.tap = cl.outlet("tap")
	return cl
}

// setGraph sets the cluster's pipeline from a graph expression.
func (cl *testCluster) setGraph(graph string) {
	var err error
	if cl.pipeline, err = pipelineOf(graph, cl.roles); err != nil {
		cl.t.Fatal(err)
	}
}

func pipelineOf(graph string, roles map[string]testRole) (topology.Pipeline, error) {
	g, err := topology.Parse(graph)
	if err != nil {
		return topology.Pipeline{}, err
	}
	p := topology.Pipeline{Name: "p", Graph: g}
	for _, name := range slices.Sorted(slices.Values(g.Roles())) {
		r := topology.Role{Name: name, Kind: topology.KindGo}
		switch gather := roles[name].gather; {
		case name == "tap":
			r.Kind = topology.KindTap
		case roles[name].sink != nil:
			r.Kind = topology.KindSink
		case gather != nil && !gather.Order:
			r.Kind = topology.KindMerge
		}
		if gather := roles[name].gather; gather != nil {
			if r.Assembly = topology.AssemblyParts; gather.Order {
				r.Assembly = topology.AssemblyOrder
			}
		}
		p.Roles = append(p.Roles, r)
	}
	return p, p.Validate()
}

// startAll starts one node for each role that has none, except for the given roles.
func (cl *testCluster) startAll(except ...string) {
	for _, name := range cl.pipeline.Graph.Roles() {
		if id := topology.NodeID(name + "1"); name != "tap" && cl.nodes[id] == nil && !slices.Contains(except, name) {
			cl.start(id)
		}
	}
}

// roster returns the live nodes.
func (cl *testCluster) roster() (ns []topology.Node) {
	for id, w := range cl.nodes {
		if !w.killed {
			ns = append(ns, topology.Node{ID: id, Roles: []string{w.role}})
		}
	}
	return ns
}

// outlet creates the outlet of a role, with its edges.
func (cl *testCluster) outlet(name string) *send.Outlet {
	o := send.NewOutlet(send.OutletConfig{Pipeline: "p", Role: name, Budget: cl.budget, Hooks: cl.hooks,
		Fail: func(_, reason string, exit int) { cl.rig.failed <- reason }})
	o.Route(cl.routes(name))
	o.Revise(cl.pipeline.Graph.Out(name), "")
	return o
}

func (cl *testCluster) routes(name string) map[topology.Edge]topology.Route {
	routes := make(map[topology.Edge]topology.Route)
	for e, trail := range cl.pipeline.SequencePaths(name) {
		routes[e] = topology.Route{SequencePath: trail}
	}
	for _, e := range cl.pipeline.Graph.Out(name) {
		if to, _ := cl.pipeline.Role(e.To); to.Assembly != "" {
			key := topology.Key{Kind: topology.KeyFork}
			if to.Assembly == topology.AssemblyOrder {
				key.Kind = topology.KeyAll
			}
			routes[e] = topology.Route{Key: key, Owners: cl.pipeline.OwnersOf(e.To, cl.roster()), SequencePath: routes[e].SequencePath}
		} else if cl.keyed {
			key := topology.Key{Kind: topology.KeyLine}
			routes[e] = topology.Route{Key: key, Owners: cl.pipeline.OwnersOf(e.To, cl.roster()), SequencePath: routes[e].SequencePath}
		}
	}
	return routes
}

// reroute updates the routes of all outlets to the current roster.
func (cl *testCluster) reroute() {
	cl.tap.Route(cl.routes("tap"))
	for _, w := range cl.nodes {
		if w.out != nil && !w.killed {
			w.out.Route(cl.routes(w.role))
		}
	}
}

// start runs a node, and links it to the upstream and downstream nodes.
func (cl *testCluster) start(id topology.NodeID) {
	name := strings.TrimRight(string(id), "0123456789")
	r := cl.roles[name]
	ctx, die := context.WithCancel(cl.rig.ctx)
	w := &testNode{id: id, role: name, cancel: die, stopped: make(chan struct{})}
	if before := cl.nodes[id]; before != nil && before.killed && r.sink != nil {
		<-before.stopped // both nodes use one sinkhandler.Handler, which stands for the store
	}
	cfg := InletConfig{Role: name, Handler: r.handler, Budget: cl.budget, Assembly: r.gather, Capacity: r.capacity, Attempts: cl.attempts,
		Dead: cl.dead.Dead, Deadline: r.deadline, Log: slog.New(slog.DiscardHandler), Hooks: cl.hooks}
	if r.sink != nil {
		cfg.Handler, cfg.Serial, cfg.OnLowWater = r.sink, true, r.sink.ForgetBelow
		cfg.OnFlush = r.sink.OnFlush()
		cl.rig.group.Go(func() { _ = r.sink.Run(ctx) })
	} else {
		w.out = cl.outlet(name)
		cfg.Outlet = w.out
	}
	w.in = NewInlet(cfg)
	cl.rig.group.Go(func() {
		_ = w.in.Run(ctx)
		close(w.stopped)
		if w.out != nil {
			w.out.Close()
		}
	})
	cl.nodes[id] = w
	for _, e := range cl.pipeline.Graph.Edges {
		if e.To == name && e.From == "tap" {
			w.links = append(w.links, cl.rig.linkOf("n0", cl.tap, e, w.in, id))
		}
		for other, o := range cl.nodes {
			switch {
			case o.killed:
			case e.To == name && o.role == e.From:
				l := cl.rig.linkOf(other, o.out, e, w.in, id)
				w.links, o.links = append(w.links, l), append(o.links, l)
			case e.From == name && o.role == e.To:
				l := cl.rig.linkOf(id, w.out, e, o.in, other)
				w.links, o.links = append(w.links, l), append(o.links, l)
			}
		}
	}
	cl.reroute()
}

// twoNodesPerRole returns two node IDs for each role between the tap and the sink.
func (cl *testCluster) twoNodesPerRole() (ids []topology.NodeID) {
	for _, name := range cl.pipeline.Graph.Roles() {
		if name != "tap" && name != "sink" {
			ids = append(ids, topology.NodeID(name+"1"), topology.NodeID(name+"2"))
		}
	}
	return ids
}

// kill crashes a node, like kill -9.
func (cl *testCluster) kill(id topology.NodeID) {
	w := cl.nodes[id]
	w.killed = true
	for _, l := range w.links {
		l.sever()
	}
	w.cancel()
	cl.reroute()
}

// restartRandomly crashes and restarts a random one of the nodes, the given number of times.
func (cl *testCluster) restartRandomly(ids []topology.NodeID, times int, d *lockedRand) {
	for range times {
		time.Sleep(time.Duration(d.next(200)) * time.Millisecond) // virtual time: crash at an arbitrary moment
		id := ids[d.next(len(ids))]
		cl.kill(id)
		time.Sleep(time.Duration(d.next(100)) * time.Millisecond)
		cl.start(id)
	}
}

// waitForSource waits until the source has finished, and stops the cluster.
func (cl *testCluster) waitForSource(done chan error) {
	cl.t.Helper()
	defer cl.rig.stop()
	select {
	case err := <-done:
		if err != nil {
			cl.t.Fatal(err)
		}
	case reason := <-cl.rig.failed:
		cl.t.Fatal(reason)
	case <-time.After(time.Hour):
		cl.t.Errorf("it hangs: %+v", cl.tap.Stats())
		for id, w := range cl.nodes {
			if !w.killed && w.out != nil {
				cl.t.Errorf("%s: %+v", id, w.out.Stats())
			}
		}
		cl.t.FailNow()
	}
}

// rowSink is a sink that records bodies in the order in which they are written.
type rowSink struct {
	memorySink
	all []string
}

func (s *rowSink) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range rs {
		s.all = append(s.all, string(r.Body))
	}
	return nil
}

// joinWithCommas is a merge handler that joins the parts with commas.
var joinWithCommas = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
	bodies := make([]string, len(r.Parts))
	for i, p := range r.Parts {
		bodies[i] = string(p.Body)
	}
	return e.Emit(ctx, stream.Out{Body: []byte(strings.Join(bodies, ","))})
})

// lockedRand is a random number generator that is safe for concurrent use. It also carries the options of a randomized
// run.
type lockedRand struct {
	mu sync.Mutex
	*rand.Rand
	shuffleOutputs bool // handlers emit their outputs in random order
	buffered       bool // sinks are BufferedSinks
}

func (d *lockedRand) next(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.IntN(n)
}

// branchHandler appends a tag to each record, with random delays and transient failures. Branch a drops every 30th
// record and duplicates every 20th, and branch b turns every 50th into a dead letter.
func branchHandler(tag string, d *lockedRand) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		time.Sleep(time.Duration(d.next(3)) * time.Millisecond)
		if d.next(40) == 0 {
			return stream.Retry(0, errors.New("later"))
		}
		n := numberOf(string(r.Body))
		out := stream.Out{Body: fmt.Appendf(nil, "%d%s", n, tag)}
		switch {
		case tag == "a" && n%30 == 7:
			return nil
		case tag == "b" && n%50 == 9:
			return stream.Poison(errors.New("bad"))
		case tag == "a" && n%20 == 3:
			if err := e.Emit(ctx, out); err != nil {
				return err
			}
		}
		return e.Emit(ctx, out)
	})
}

// numberOf returns the number of the source record from which a body descends.
func numberOf(body string) (n int) {
	fmt.Sscanf(strings.TrimPrefix(body, "record "), "%d", &n)
	return n
}

// expectedRow returns the merged row for record n, or "" if it becomes a dead letter.
func expectedRow(n int) string {
	switch {
	case n%30 == 7, n%50 == 9:
		return ""
	case n%20 == 3:
		return fmt.Sprintf("%da,%da,%db", n, n, n)
	}
	return fmt.Sprintf("%da,%db", n, n)
}

// seedCount returns how many seeds a test tries: n in the soak tier, and a tenth of that otherwise.
func seedCount(n uint64) uint64 { return tier.Size(n/10, n) }

func TestMergeSurvivesCrashes(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range seedCount(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkMerge(t, "tap -> a, b -> merge -> sink", "", seed, 10) })
		})
	}
}

func TestKeyedMerge(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range seedCount(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkMerge(t, "tap -> a, b -> merge -> sink", "", seed, 10) })
		})
	}
}

func TestNestedMerges(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range seedCount(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				checkMerge(t, "tap -> f, c; f -> a, b -> merge -> outer; c -> outer -> sink", ",%dc", seed, 10)
			})
		})
	}
}

// A draining link closes although its records are parked at a merge. The records that they wait for may need the next
// link to that node.
func TestLinkDrainsBeforeMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		d, out := &lockedRand{Rand: rand.New(rand.NewPCG(1, 1))}, &rowSink{}
		cl := newTestCluster(t, "tap -> a, b -> merge -> sink", map[string]testRole{
			"a": {handler: branchHandler("a", d)}, "b": {handler: branchHandler("b", d)}, "merge": {handler: joinWithCommas, gather: &datapath.Assembly{}},
			"sink": {sink: sinkhandler.New(sinkhandler.Config{Sink: out})},
		})
		for _, id := range []topology.NodeID{"merge1", "sink1", "a1"} {
			cl.start(id)
		}
		_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: n})
		time.Sleep(time.Second) // virtual time
		a := cl.nodes["a1"]
		close(a.links[0].drain) // the other link is the one to merge1
		close(a.links[1].drain)
		time.Sleep(time.Second)
		for _, l := range a.links {
			select {
			case <-l.drained:
			default:
				t.Error("a link has not ended")
			}
		}
		for _, e := range cl.pipeline.Graph.Edges {
			if e.To == "a" {
				cl.rig.linkOf("n0", cl.tap, e, a.in, "a1")
			} else if e.From == "a" {
				cl.rig.linkOf("a1", a.out, e, cl.nodes["merge1"].in, "merge1")
			}
		}
		cl.start("b1")
		cl.waitForSource(done)
		for i := range n {
			if row := expectedRow(i); row != "" && !slices.Contains(out.all, row) {
				t.Errorf("row %q is lost", row)
			}
		}
	})
}

// checkMerge sends records through two branches and a merge, with the given number of node crashes. suffix is the
// format of what an outer merge appends to each row.
func checkMerge(t *testing.T, graph, suffix string, seed uint64, crashes int) {
	const n = 2000
	d := &lockedRand{Rand: rand.New(rand.NewPCG(seed, 1))}
	out := &rowSink{}
	sink := sinkhandler.New(sinkhandler.Config{Sink: out})
	cl := newTestCluster(t, graph, map[string]testRole{
		"a": {handler: branchHandler("a", d)}, "b": {handler: branchHandler("b", d)}, "merge": {handler: joinWithCommas, gather: &datapath.Assembly{}}, "sink": {sink: sink},
		"c": {handler: branchHandler("c", d)}, "f": {handler: branchHandler("f", d)}, "outer": {handler: joinWithCommas, gather: &datapath.Assembly{}},
	})
	ids := cl.twoNodesPerRole()
	for _, id := range append(ids, "sink1") {
		cl.start(id)
	}
	_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: n})
	cl.restartRandomly(ids, crashes, d)
	cl.waitForSource(done)
	count := make(map[string]int)
	for _, row := range out.all {
		count[row]++
	}
	letters := 0
	for i := range n {
		row := expectedRow(i)
		if row == "" {
			letters++
			continue
		}
		if suffix != "" {
			row += fmt.Sprintf(suffix, i)
		}
		if count[row] != 1 {
			t.Errorf("row %q came %d times", row, count[row])
		}
	}
	dead := make(map[uint64]bool) // a crashed node may have stored a dead letter that is produced again
	for _, l := range cl.dead.stored {
		dead[l.Record.ID.Seq] = true
	}
	if len(dead) != letters {
		t.Errorf("%d records are dead letters, not %d", len(dead), letters)
	}
}

// A role without a node is inserted into a branch, and removed again. The records that waited for it continue, and no
// merge misses a part because of it.
func TestBranchRoleAddedAndRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 3000
		out := &rowSink{}
		sink := sinkhandler.New(sinkhandler.Config{Sink: out})
		slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			time.Sleep(time.Millisecond)
			return e.Emit(ctx, r.Out)
		})
		cl := newTestCluster(t, "tap -> a, b -> merge -> sink", map[string]testRole{
			"a": {handler: slow}, "b": {handler: slow}, "x": {handler: slow}, "merge": {handler: joinWithCommas, gather: &datapath.Assembly{}}, "sink": {sink: sink},
		})
		for _, id := range []topology.NodeID{"a1", "b1", "merge1", "sink1"} {
			cl.start(id)
		}
		_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: n})
		for range 3 {
			time.Sleep(10 * time.Millisecond)
			cl.changeGraph("tap -> a, b; a -> x; b, x -> merge -> sink")
			time.Sleep(10 * time.Millisecond)
			cl.changeGraph("tap -> a, b -> merge -> sink")
			time.Sleep(10 * time.Millisecond)
			cl.changeGraph("tap -> a, b, x -> merge -> sink")
			time.Sleep(10 * time.Millisecond)
			cl.changeGraph("tap -> a, b -> merge -> sink")
		}
		cl.waitForSource(done)
		if rows, letters := len(out.all), len(cl.dead.stored); rows != n || letters > 0 {
			t.Errorf("%d rows and %d dead letters of %d records", rows, letters, n)
		}
	})
}
