package stream

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/topology"
)

// What merges and orders do when the graph changes under them.

// change makes the team work by another graph. The links of the edges that end stay.
func (m *team) change(graph string) {
	m.setGraph(graph)
	m.reroute()
	m.tap.Revise(m.p.Graph.Out("tap"), "")
	for _, w := range m.nodes {
		if _, stays := m.p.Role(w.role); w.out != nil && stays { // a role that goes keeps its edges until it has nothing to do
			w.out.Revise(m.p.Graph.Out(w.role), "")
		}
	}
}

// marks is a role that gives the number of a record with a mark. Its nth call takes seconds[n], and later ones as long as the last.
func marks(mark string, seconds ...float64) role {
	var calls atomic.Int64
	return role{handler: Each(func(ctx context.Context, r Record, e Emitter) error {
		if n := min(int(calls.Add(1)), len(seconds)); n > 0 {
			time.Sleep(time.Duration(seconds[n-1] * float64(time.Second)))
		}
		return e.Emit(ctx, Out{Body: fmt.Appendf(nil, "%d%s", numberOf(string(r.Body)), mark)})
	})}
}

// newMarking makes a team whose roles do what their names say, unless they are among the others.
func newMarking(t *testing.T, graph string, others map[string]role) (*team, *rows) {
	out, merge := &rows{}, role{handler: join, gather: &Gather{}}
	roles := map[string]role{
		"a": marks("a"), "b": marks("b"), "c": marks("c"), "x": marks("x"), "f": marks(""), "g": marks(""), "merge": merge, "inner": merge,
		"order": {handler: pass, gather: &Gather{Order: true}}, "sink": {sink: NewSinkHandler(SinkHandlerConfig{Sink: out})},
	}
	maps.Copy(roles, others)
	return newTeam(t, graph, roles), out
}

// One record is on its way when the graph changes. It gives one row, with the branches of one version in their order.
func TestChangeUnderAFork(t *testing.T) {
	for _, test := range []struct {
		what, from, to string
		roles          map[string]role
		without        string // a role that has no node
		dies           bool   // the fork's node, right after the change
		want           string
	}{
		{what: "a new branch comes first", from: "a, b -> merge", to: "x, b -> merge", roles: map[string]role{"f": marks("", 5)}, want: "0x,0b"},
		{what: "a branch without a node is replaced", from: "a, b -> merge", to: "a, x -> merge", without: "b", want: "0a,0x"},
		{what: "a merge comes while the handler works", from: "x", to: "a, b -> merge", roles: map[string]role{"f": marks("", 5)}, want: "0a,0b"},
		{what: "a merge comes while the output waits", from: "x", to: "a, b -> merge", without: "x", want: "0a,0b"},
		{what: "a merge goes while the output waits", from: "a, b -> merge", to: "x", without: "b", want: "0x"},
		{what: "a merge goes while it has a part", from: "a, b -> merge", to: "x", roles: map[string]role{"b": marks("b", 5)}, want: "0a,0b"},
		{what: "parts of two versions would fit", from: "a, b, c -> merge", to: "b, c -> merge", dies: true,
			roles: map[string]role{"a": marks("a", 20), "c": marks("c", 0, 1)}, want: "0b,0c"},
		{what: "an old part displaces a new one", from: "a, b, c -> merge", to: "a, b -> merge", dies: true,
			roles: map[string]role{"a": marks("a", 5), "c": marks("c", 3)}, want: "0a,0b"},
		{what: "an inner fork has two places", from: "x, g, c; g -> a, b -> inner; x, inner, c -> merge",
			to: "g, c; g -> a, b -> inner; inner, c -> merge", dies: true, roles: map[string]role{"x": marks("x", 20)}, want: "0a,0b,0c"},
	} {
		t.Run(test.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, out := newMarking(t, "tap -> f -> "+test.from+" -> sink", test.roles)
				m.startAll(test.without)
				done := m.read(1, &numbers{n: 1})
				time.Sleep(1100 * time.Millisecond)
				m.change("tap -> f -> " + test.to + " -> sink")
				m.startAll()
				if test.dies {
					m.kill("f1")
					m.start("f1")
				}
				time.Sleep(time.Minute)
				held := m.budget.Held()
				m.finish(done)
				if !slices.Equal(out.all, []string{test.want}) || len(m.dead.letters) > 0 || held > 0 {
					t.Errorf("rows %q, want %q; letters %q; %d bytes held", out.all, test.want, m.dead.all(), held)
				}
			})
		})
	}
}

// A node dies far before the fork. So both attempts at a record go on to the end, with other branches, and their parts come in turn.
func TestTwoAttemptsOfAFork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, out := newMarking(t, "tap -> x -> g -> f -> a, b -> merge -> sink", map[string]role{"b": marks("b", 5)})
		m.startAll()
		done := m.read(1, &numbers{n: 1})
		time.Sleep(1100 * time.Millisecond)
		m.change("tap -> x -> g -> f -> a, b, c -> merge -> sink")
		m.startAll()
		m.kill("x1")
		m.start("x1")
		m.finish(done)
		if !slices.Equal(out.all, []string{"0a,0b"}) {
			t.Errorf("the rows are %q", out.all)
		}
	})
}

// The edges to two orders change places between the outputs of one record. The ack of one order says nothing about the other.
func TestWaysChangePlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		many := Each(func(ctx context.Context, r Record, e Emitter) error {
			time.Sleep(2 * time.Second * time.Duration(r.ID.Seq))
			return e.EmitBatch(ctx, slices.Repeat([]Out{r.Out}, 1+999*int(r.ID.Seq)))
		})
		m, out := newMarking(t, "tap -> f -> log, b; b -> order -> sink", map[string]role{
			"f": {handler: many}, "b": {handler: slowAt(0)},
			"log": {sink: NewSinkHandler(SinkHandlerConfig{Sink: nothing{}}), gather: &Gather{Order: true}},
		})
		m.startAll()
		done := m.read(1, &numbers{n: 2})
		time.Sleep(time.Second)
		m.nodes["b1"].in.Pause(true)
		time.Sleep(3 * time.Second)
		m.change("tap -> f -> b, log; b -> order -> sink")
		m.nodes["b1"].in.Pause(false)
		m.finish(done)
		if len(out.all) != 1001 {
			t.Errorf("%d of 1001 rows", len(out.all))
		}
	})
}

// An edge that has ended may come back with a key that it did not have, or without the one that it had.
func TestEdgeComesBackOtherwise(t *testing.T) {
	e := topology.Edge{From: "a", To: "out"}
	o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: NewBudget(0)})
	keyed := topology.Route{Key: topology.Key{Kind: topology.KeyAll}, Owners: new(topology.Owners)}
	for _, route := range []topology.Route{keyed, {Lossy: topology.LossyNewest}, keyed} {
		o.Route(map[topology.Edge]topology.Route{e: route})
		o.Revise([]topology.Edge{e}, "")
		if got := o.edge(e); (got.keyed != nil) != (route == keyed) || (got.lossy != nil) == (route == keyed) {
			t.Errorf("with %+v the edge is keyed: %v, lossy: %v", route, got.keyed != nil, got.lossy != nil)
		}
		o.Revise(nil, "")
	}
}
