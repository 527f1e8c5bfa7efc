package receive

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
)

// These tests change the graph while merges and ordered roles are running.

// changeGraph switches the cluster to another graph. The links of removed edges stay open.
func (cl *testCluster) changeGraph(graph string) {
	cl.setGraph(graph)
	cl.reroute()
	cl.tap.Revise(cl.pipeline.Graph.Out("tap"), "")
	for _, w := range cl.nodes {
		if _, stays := cl.pipeline.Role(w.role); w.out != nil && stays { // a removed role keeps its edges until it is idle
			w.out.Revise(cl.pipeline.Graph.Out(w.role), "")
		}
	}
}

// taggingRole returns a role that emits the number of each record with a tag. Its nth call takes seconds[n], and later
// calls take as long as the last.
func taggingRole(tag string, seconds ...float64) testRole {
	var calls atomic.Int64
	return testRole{handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if n := min(int(calls.Add(1)), len(seconds)); n > 0 {
			time.Sleep(time.Duration(seconds[n-1] * float64(time.Second)))
		}
		return e.Emit(ctx, stream.Out{Body: fmt.Appendf(nil, "%d%s", numberOf(string(r.Body)), tag)})
	})}
}

// newTaggingCluster returns a cluster whose roles behave according to their names, unless others overrides them.
func newTaggingCluster(t *testing.T, graph string, others map[string]testRole) (*testCluster, *rowSink) {
	out, merge := &rowSink{}, testRole{handler: joinWithCommas, gather: &datapath.Assembly{}}
	roles := map[string]testRole{
		"a": taggingRole("a"), "b": taggingRole("b"), "c": taggingRole("c"), "x": taggingRole("x"), "f": taggingRole(""), "g": taggingRole(""), "merge": merge, "inner": merge,
		"order": {handler: passThrough, gather: &datapath.Assembly{Order: true}}, "sink": {sink: sinkhandler.New(sinkhandler.Config{Sink: out})},
	}
	maps.Copy(roles, others)
	return newTestCluster(t, graph, roles), out
}

// One record is in flight when the graph changes. It yields one row, which has the branches of one version of the
// graph, in order.
func TestGraphChangeDuringFork(t *testing.T) {
	for _, test := range []struct {
		what, from, to string
		roles          map[string]testRole
		without        string // a role that has no node
		dies           bool   // the fork's node dies right after the change
		want           string
	}{
		{what: "a new branch comes first", from: "a, b -> merge", to: "x, b -> merge", roles: map[string]testRole{"f": taggingRole("", 5)}, want: "0x,0b"},
		{what: "a branch without a node is replaced", from: "a, b -> merge", to: "a, x -> merge", without: "b", want: "0a,0x"},
		{what: "a merge comes while the handler works", from: "x", to: "a, b -> merge", roles: map[string]testRole{"f": taggingRole("", 5)}, want: "0a,0b"},
		{what: "a merge comes while the output waits", from: "x", to: "a, b -> merge", without: "x", want: "0a,0b"},
		{what: "a merge goes while the output waits", from: "a, b -> merge", to: "x", without: "b", want: "0x"},
		{what: "a merge goes while it has a part", from: "a, b -> merge", to: "x", roles: map[string]testRole{"b": taggingRole("b", 5)}, want: "0a,0b"},
		{what: "parts of two versions would fit", from: "a, b, c -> merge", to: "b, c -> merge", dies: true,
			roles: map[string]testRole{"a": taggingRole("a", 20), "c": taggingRole("c", 0, 1)}, want: "0b,0c"},
		{what: "an old part displaces a new one", from: "a, b, c -> merge", to: "a, b -> merge", dies: true,
			roles: map[string]testRole{"a": taggingRole("a", 5), "c": taggingRole("c", 3)}, want: "0a,0b"},
		{what: "an inner fork has two places", from: "x, g, c; g -> a, b -> inner; x, inner, c -> merge",
			to: "g, c; g -> a, b -> inner; inner, c -> merge", dies: true, roles: map[string]testRole{"x": taggingRole("x", 20)}, want: "0a,0b,0c"},
	} {
		t.Run(test.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl, out := newTaggingCluster(t, "tap -> f -> "+test.from+" -> sink", test.roles)
				cl.startAll(test.without)
				done := cl.startSource(1, &numberedReader{n: 1})
				time.Sleep(1100 * time.Millisecond)
				cl.changeGraph("tap -> f -> " + test.to + " -> sink")
				cl.startAll()
				if test.dies {
					cl.kill("f1")
					cl.start("f1")
				}
				time.Sleep(time.Minute)
				held := cl.budget.Held()
				cl.waitForSource(done)
				if !slices.Equal(out.all, []string{test.want}) || len(cl.dead.stored) > 0 || held > 0 {
					t.Errorf("rows %q, want %q; letters %q; %d bytes held", out.all, test.want, cl.dead.all(), held)
				}
			})
		})
	}
}

// A node dies far upstream of the fork. Both attempts of a record therefore run to the end, with different branches,
// and their parts arrive interleaved.
func TestForkAttemptsWithDifferentBranches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, out := newTaggingCluster(t, "tap -> x -> g -> f -> a, b -> merge -> sink", map[string]testRole{"b": taggingRole("b", 5)})
		cl.startAll()
		done := cl.startSource(1, &numberedReader{n: 1})
		time.Sleep(1100 * time.Millisecond)
		cl.changeGraph("tap -> x -> g -> f -> a, b, c -> merge -> sink")
		cl.startAll()
		cl.kill("x1")
		cl.start("x1")
		cl.waitForSource(done)
		if !slices.Equal(out.all, []string{"0a,0b"}) {
			t.Errorf("the rows are %q", out.all)
		}
	})
}

// The edges to two ordered roles swap positions between the outputs of one record. An ack from one of the roles must
// not be attributed to the other.
func TestEdgeGroupsSwapNumbers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		many := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			time.Sleep(2 * time.Second * time.Duration(r.ID.Seq))
			return e.EmitBatch(ctx, slices.Repeat([]stream.Out{r.Out}, 1+999*int(r.ID.Seq)))
		})
		cl, out := newTaggingCluster(t, "tap -> f -> log, b; b -> order -> sink", map[string]testRole{
			"f": {handler: many}, "b": {handler: slowAt(0)},
			"log": {sink: sinkhandler.New(sinkhandler.Config{Sink: discardSink{}}), gather: &datapath.Assembly{Order: true}},
		})
		cl.startAll()
		done := cl.startSource(1, &numberedReader{n: 2})
		time.Sleep(time.Second)
		cl.nodes["b1"].in.Pause(true)
		time.Sleep(3 * time.Second)
		cl.changeGraph("tap -> f -> b, log; b -> order -> sink")
		cl.nodes["b1"].in.Pause(false)
		cl.waitForSource(done)
		if len(out.all) != 1001 {
			t.Errorf("%d of 1001 rows", len(out.all))
		}
	})
}
