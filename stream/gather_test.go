package stream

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
	"weir/topology"
)

// team is a pipeline in which each role may have several nodes, some of which die and come back.
type team struct {
	t        testing.TB
	r        *rig
	budget   *Budget
	p        topology.Pipeline
	hooks    *Hooks
	dead     graves
	tap      *Outlet
	roles    map[string]role
	nodes    map[topology.NodeID]*worker
	keyed    bool // all edges have a key
	attempts int  // of each role
}

// role is what the nodes of a role do.
type role struct {
	handler Handler
	sink    *SinkHandler
	gather  *Gather

	capacity int
	deadline time.Duration
}

// worker is a node that serves one role. Its ID is the role's name and a number.
type worker struct {
	id    topology.NodeID
	role  string
	in    *Inlet
	out   *Outlet
	links []*liveLink
	die   context.CancelFunc
	ended chan struct{} // It is closed when no handler of the node runs any more.
	gone  bool
}

func newTeam(t testing.TB, graph string, roles map[string]role) *team {
	m := &team{t: t, attempts: 3, r: newRig(t), budget: NewBudget(0), roles: roles, nodes: make(map[topology.NodeID]*worker)}
	m.setGraph(graph)
	m.keyed = strings.Contains(t.Name(), "Keyed")
	m.tap = m.outlet("tap")
	return m
}

// setGraph gives the team its pipeline.
func (m *team) setGraph(graph string) {
	var err error
	if m.p, err = pipelineOf(graph, m.roles); err != nil {
		m.t.Fatal(err)
	}
}

func pipelineOf(graph string, roles map[string]role) (topology.Pipeline, error) {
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
			if r.Gather = topology.GatherParts; gather.Order {
				r.Gather = topology.GatherOrder
			}
		}
		p.Roles = append(p.Roles, r)
	}
	return p, p.Validate()
}

// startAll starts a node of each role that has none, but of these.
func (m *team) startAll(but ...string) {
	for _, name := range m.p.Graph.Roles() {
		if id := topology.NodeID(name + "1"); name != "tap" && m.nodes[id] == nil && !slices.Contains(but, name) {
			m.start(id)
		}
	}
}

// roster is the nodes that are there.
func (m *team) roster() (ns []topology.Node) {
	for id, w := range m.nodes {
		if !w.gone {
			ns = append(ns, topology.Node{ID: id, Roles: []string{w.role}})
		}
	}
	return ns
}

// outlet makes the outlet of a role with its edges.
func (m *team) outlet(name string) *Outlet {
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: name, Budget: m.budget, Hooks: m.hooks,
		Fail: func(reason string, exit int) { m.r.failed <- reason }})
	o.Route(m.routes(name))
	o.Revise(m.p.Graph.Out(name), "")
	return o
}

func (m *team) routes(name string) map[topology.Edge]topology.Route {
	routes := make(map[topology.Edge]topology.Route)
	for e, trail := range m.p.Trails(name) {
		routes[e] = topology.Route{Trail: trail}
	}
	for _, e := range m.p.Graph.Out(name) {
		if to, _ := m.p.Role(e.To); to.Gather != "" {
			key := topology.Key{Kind: topology.KeyFork}
			if to.Gather == topology.GatherOrder {
				key.Kind = topology.KeyAll
			}
			routes[e] = topology.Route{Key: key, Owners: m.p.OwnersOf(e.To, m.roster()), Trail: routes[e].Trail}
		} else if m.keyed {
			key := topology.Key{Kind: topology.KeyLine}
			routes[e] = topology.Route{Key: key, Owners: m.p.OwnersOf(e.To, m.roster()), Trail: routes[e].Trail}
		}
	}
	return routes
}

// reroute tells all outlets of the nodes that there are.
func (m *team) reroute() {
	m.tap.Route(m.routes("tap"))
	for _, w := range m.nodes {
		if w.out != nil && !w.gone {
			w.out.Route(m.routes(w.role))
		}
	}
}

// start runs a node and links it with those before and behind it.
func (m *team) start(id topology.NodeID) {
	name := strings.TrimRight(string(id), "0123456789")
	r := m.roles[name]
	ctx, die := context.WithCancel(m.r.ctx)
	w := &worker{id: id, role: name, die: die, ended: make(chan struct{})}
	if before := m.nodes[id]; before != nil && before.gone && r.sink != nil {
		<-before.ended // Both use one SinkHandler, which stands for the store.
	}
	cfg := InletConfig{Role: name, Handler: r.handler, Budget: m.budget, Gather: r.gather, Capacity: r.capacity, Attempts: m.attempts,
		Dead: m.dead.Dead, Deadline: r.deadline, Log: slog.New(slog.DiscardHandler), Hooks: m.hooks}
	if r.sink != nil {
		cfg.Handler, cfg.Serial, cfg.OnLowWater = r.sink, true, r.sink.ForgetBelow
		cfg.OnFlush = r.sink.OnFlush()
		m.r.group.Go(func() { _ = r.sink.Run(ctx) })
	} else {
		w.out = m.outlet(name)
		cfg.Outlet = w.out
	}
	w.in = NewInlet(cfg)
	m.r.group.Go(func() {
		_ = w.in.Run(ctx)
		close(w.ended)
		if w.out != nil {
			w.out.Close()
		}
	})
	m.nodes[id] = w
	for _, e := range m.p.Graph.Edges {
		if e.To == name && e.From == "tap" {
			w.links = append(w.links, m.r.linkOf("n0", m.tap, e, w.in, id))
		}
		for other, o := range m.nodes {
			switch {
			case o.gone:
			case e.To == name && o.role == e.From:
				l := m.r.linkOf(other, o.out, e, w.in, id)
				w.links, o.links = append(w.links, l), append(o.links, l)
			case e.From == name && o.role == e.To:
				l := m.r.linkOf(id, w.out, e, o.in, other)
				w.links, o.links = append(w.links, l), append(o.links, l)
			}
		}
	}
	m.reroute()
}

// twoEach lists two nodes for each role between tap and sink.
func (m *team) twoEach() (ids []topology.NodeID) {
	for _, name := range m.p.Graph.Roles() {
		if name != "tap" && name != "sink" {
			ids = append(ids, topology.NodeID(name+"1"), topology.NodeID(name+"2"))
		}
	}
	return ids
}

// kill ends a node as kill -9 does.
func (m *team) kill(id topology.NodeID) {
	w := m.nodes[id]
	w.gone = true
	for _, l := range w.links {
		l.cut()
	}
	w.die()
	m.reroute()
}

// restart kills one of the nodes and starts it anew, so many times.
func (m *team) restart(ids []topology.NodeID, times int, d *dice) {
	for range times {
		time.Sleep(time.Duration(d.roll(200)) * time.Millisecond) // virtual: so the deaths come at any moment
		id := ids[d.roll(len(ids))]
		m.kill(id)
		time.Sleep(time.Duration(d.roll(100)) * time.Millisecond)
		m.start(id)
	}
}

// finish waits for the source.
func (m *team) finish(done chan error) {
	m.t.Helper()
	defer m.r.stop()
	select {
	case err := <-done:
		if err != nil {
			m.t.Fatal(err)
		}
	case reason := <-m.r.failed:
		m.t.Fatal(reason)
	case <-time.After(time.Hour):
		m.t.Errorf("it hangs: %+v", m.tap.Stats())
		for id, w := range m.nodes {
			if !w.gone && w.out != nil {
				m.t.Errorf("%s: %+v", id, w.out.Stats())
			}
		}
		m.t.FailNow()
	}
}

// rows is a sink that keeps bodies in the order in which they come, each once.
type rows struct {
	memory
	all []string
}

func (s *rows) Write(_ context.Context, rs []Record, _ Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range rs {
		s.all = append(s.all, string(r.Body))
	}
	return nil
}

// join merges parts by commas.
var join = Each(func(ctx context.Context, r Record, e Emitter) error {
	bodies := make([]string, len(r.Parts))
	for i, p := range r.Parts {
		bodies[i] = string(p.Body)
	}
	return e.Emit(ctx, Out{Body: []byte(strings.Join(bodies, ","))})
})

// dice is a random number generator for several goroutines.
type dice struct {
	mu sync.Mutex
	*rand.Rand
	fickle   bool // handlers give their outputs in any order
	buffered bool // sinks buffer
}

func (d *dice) roll(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.IntN(n)
}

// branch adds a mark to each record. It takes its time, fails at times, drops each 30th record, gives up each 50th and doubles each 20th.
func branch(mark string, d *dice) Handler {
	return Each(func(ctx context.Context, r Record, e Emitter) error {
		time.Sleep(time.Duration(d.roll(3)) * time.Millisecond)
		if d.roll(40) == 0 {
			return Retry(0, errors.New("later"))
		}
		n := numberOf(string(r.Body))
		out := Out{Body: fmt.Appendf(nil, "%d%s", n, mark)}
		switch {
		case mark == "a" && n%30 == 7:
			return nil
		case mark == "b" && n%50 == 9:
			return Poison(errors.New("bad"))
		case mark == "a" && n%20 == 3:
			if err := e.Emit(ctx, out); err != nil {
				return err
			}
		}
		return e.Emit(ctx, out)
	})
}

// numberOf returns the number of the record that a body came from.
func numberOf(body string) (n int) {
	fmt.Sscanf(strings.TrimPrefix(body, "record "), "%d", &n)
	return n
}

// want is the row of a record at the merge, or "" for a dead letter.
func want(n int) string {
	switch {
	case n%30 == 7, n%50 == 9:
		return ""
	case n%20 == 3:
		return fmt.Sprintf("%da,%da,%db", n, n, n)
	}
	return fmt.Sprintf("%da,%db", n, n)
}

// seeds is how many seeds a test tries: n in the soak tier, and a tenth of that elsewhere.
func seeds(n uint64) uint64 { return tier.Size(n/10, n) }

func TestMerge(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range seeds(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { merges(t, "tap -> a, b -> merge -> sink", "", seed, 10) })
		})
	}
}

func TestKeyedMerge(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range seeds(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { merges(t, "tap -> a, b -> merge -> sink", "", seed, 10) })
		})
	}
}

func TestMergeWithinMerge(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	for seed := range seeds(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				merges(t, "tap -> f, c; f -> a, b -> merge -> outer; c -> outer -> sink", ",%dc", seed, 10)
			})
		})
	}
}

// A link that drains ends though its records wait at a merge. The next link to this node may have to bring what they wait for.
func TestLinkDrainsBeforeMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		d, out := &dice{Rand: rand.New(rand.NewPCG(1, 1))}, &rows{}
		m := newTeam(t, "tap -> a, b -> merge -> sink", map[string]role{
			"a": {handler: branch("a", d)}, "b": {handler: branch("b", d)}, "merge": {handler: join, gather: &Gather{}},
			"sink": {sink: NewSinkHandler(SinkHandlerConfig{Sink: out})},
		})
		for _, id := range []topology.NodeID{"merge1", "sink1", "a1"} {
			m.start(id)
		}
		_, done := m.r.source(m.tap, m.budget, &numbers{n: n})
		time.Sleep(time.Second) // virtual
		a := m.nodes["a1"]
		close(a.links[0].drain) // of merge1 it has the other one
		close(a.links[1].drain)
		time.Sleep(time.Second)
		for _, l := range a.links {
			select {
			case <-l.drained:
			default:
				t.Error("a link has not ended")
			}
		}
		for _, e := range m.p.Graph.Edges {
			if e.To == "a" {
				m.r.linkOf("n0", m.tap, e, a.in, "a1")
			} else if e.From == "a" {
				m.r.linkOf("a1", a.out, e, m.nodes["merge1"].in, "merge1")
			}
		}
		m.start("b1")
		m.finish(done)
		for i := range n {
			if row := want(i); row != "" && !slices.Contains(out.all, row) {
				t.Errorf("row %q is lost", row)
			}
		}
	})
}

// merges sends records through two branches and a merge, while so many nodes die. A row ends with what is merged outside of that.
func merges(t *testing.T, graph, end string, seed uint64, deaths int) {
	const n = 2000
	d := &dice{Rand: rand.New(rand.NewPCG(seed, 1))}
	out := &rows{}
	sink := NewSinkHandler(SinkHandlerConfig{Sink: out})
	m := newTeam(t, graph, map[string]role{
		"a": {handler: branch("a", d)}, "b": {handler: branch("b", d)}, "merge": {handler: join, gather: &Gather{}}, "sink": {sink: sink},
		"c": {handler: branch("c", d)}, "f": {handler: branch("f", d)}, "outer": {handler: join, gather: &Gather{}},
	})
	ids := m.twoEach()
	for _, id := range append(ids, "sink1") {
		m.start(id)
	}
	_, done := m.r.source(m.tap, m.budget, &numbers{n: n})
	m.restart(ids, deaths, d)
	m.finish(done)
	count := make(map[string]int)
	for _, row := range out.all {
		count[row]++
	}
	letters := 0
	for i := range n {
		row := want(i)
		if row == "" {
			letters++
			continue
		}
		if end != "" {
			row += fmt.Sprintf(end, i)
		}
		if count[row] != 1 {
			t.Errorf("row %q came %d times", row, count[row])
		}
	}
	dead := make(map[uint64]bool) // a node that dies may keep one that comes again
	for _, l := range m.dead.letters {
		dead[l.Record.ID.Seq] = true
	}
	if len(dead) != letters {
		t.Errorf("%d records are dead letters, not %d", len(dead), letters)
	}
}

// A role that nobody serves comes into a branch, and goes again. What waited for it goes on, and no merge misses a part of it.
func TestBranchComesAndGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 3000
		out := &rows{}
		sink := NewSinkHandler(SinkHandlerConfig{Sink: out})
		slow := Each(func(ctx context.Context, r Record, e Emitter) error {
			time.Sleep(time.Millisecond)
			return e.Emit(ctx, r.Out)
		})
		m := newTeam(t, "tap -> a, b -> merge -> sink", map[string]role{
			"a": {handler: slow}, "b": {handler: slow}, "x": {handler: slow}, "merge": {handler: join, gather: &Gather{}}, "sink": {sink: sink},
		})
		for _, id := range []topology.NodeID{"a1", "b1", "merge1", "sink1"} {
			m.start(id)
		}
		_, done := m.r.source(m.tap, m.budget, &numbers{n: n})
		for range 3 {
			time.Sleep(10 * time.Millisecond)
			m.change("tap -> a, b; a -> x; b, x -> merge -> sink")
			time.Sleep(10 * time.Millisecond)
			m.change("tap -> a, b -> merge -> sink")
			time.Sleep(10 * time.Millisecond)
			m.change("tap -> a, b, x -> merge -> sink")
			time.Sleep(10 * time.Millisecond)
			m.change("tap -> a, b -> merge -> sink")
		}
		m.finish(done)
		if rows, letters := len(out.all), len(m.dead.letters); rows != n || letters > 0 {
			t.Errorf("%d rows and %d dead letters of %d records", rows, letters, n)
		}
	})
}
