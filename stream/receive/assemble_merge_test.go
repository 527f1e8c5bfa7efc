package receive

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// These tests give a merge parts that are missing, late or too large.

// passThrough is a handler that emits each body unchanged.
var passThrough = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
	return e.Emit(ctx, stream.Out{Body: r.Body})
})

// newForkCluster returns a cluster with two branches and a merge, and starts nodes for the given roles.
func newForkCluster(t *testing.T, b stream.Handler, gather datapath.Assembly, roles ...string) (*testCluster, *rowSink) {
	out := &rowSink{}
	cl := newTestCluster(t, "tap -> a, b -> merge -> sink", map[string]testRole{
		"a": {handler: passThrough}, "b": {handler: b}, "merge": {handler: joinWithCommas, gather: &gather},
		"sink": {sink: sinkhandler.New(sinkhandler.Config{Sink: out})},
	})
	for _, name := range roles {
		cl.start(topology.NodeID(name + "1"))
	}
	return cl, out
}

// Parts that are too large in total become a dead letter.
func TestMergeAmplification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			for range 2 {
				if err := e.Emit(ctx, stream.Out{Body: []byte(strings.Repeat("x", 100<<10))}); err != nil {
					return err
				}
			}
			return nil
		})
		cl, out := newForkCluster(t, large, datapath.Assembly{}, "a", "b", "sink")
		budget := cl.budget
		cl.budget = datapath.NewBudget(512 << 10) // applies only to the merge's node
		cl.start("merge1")
		_, done := cl.rig.source(cl.tap, budget, &numberedReader{n: 3})
		cl.waitForSource(done)
		if len(out.all) != 0 || len(cl.dead.stored) != 3 || !strings.Contains(cl.dead.stored[0].Reason, "too much output") {
			t.Errorf("%d rows and the letters %q, want 3 letters of amplification", len(out.all), cl.dead.all())
		}
	})
}

// A timeout creates a dead letter if a branch takes too long, but not if something else delays the parts.
func TestMergeTimeout(t *testing.T) {
	for _, test := range []struct {
		what           string
		b              testRole
		late           string // the role whose node starts only after a minute
		n, deadLetters int
	}{
		{"a slow record", taggingRole("b", 60, 0), "", 20, 1},
		{"a branch without a node", taggingRole("b"), "b", 20, 0},
		{"backpressure", taggingRole("b", 0.01), "sink", 2000, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			cl, out := newForkCluster(t, test.b.handler, datapath.Assembly{Timeout: 30 * time.Second})
			cl.startAll(test.late)
			done := cl.startSource(1, &numberedReader{n: test.n})
			time.Sleep(time.Minute)
			cl.startAll()
			cl.waitForSource(done)
			if len(out.all) != test.n-test.deadLetters || len(cl.dead.stored) != test.deadLetters {
				t.Errorf("%s: %d rows and %d dead letters of %d records", test.what, len(out.all), len(cl.dead.stored), test.n)
			}
		})
	}
}

// Parts that have moved to a new node do not time out at the old one, even while the low-water mark is not advancing.
func TestMergeTimeoutAfterAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, out := newForkCluster(t, taggingRole("b", 2).handler, datapath.Assembly{Timeout: 30 * time.Second})
		cl.startAll()
		cl.nodes["sink1"].in.Pause(true)
		done := cl.startSource(1, &numberedReader{n: 20})
		time.Sleep(time.Second)
		cl.start("merge2")
		time.Sleep(time.Minute)
		cl.nodes["sink1"].in.Pause(false)
		cl.waitForSource(done)
		if len(out.all) != 20 || len(cl.dead.stored) != 0 {
			t.Errorf("%d rows and %d dead letters of 20 records", len(out.all), len(cl.dead.stored))
		}
	})
}

// A fork that is too large releases its buffers, but still tracks which parts have arrived.
func TestOversizedForkReleasesBuffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := testRole{handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			time.Sleep(time.Duration(r.ID.Seq) * time.Second)
			return e.Emit(ctx, stream.Out{Body: append(slices.Clone(r.Body), make([]byte, 200<<10)...)})
		})}
		cl, _ := newTaggingCluster(t, "tap -> a, b, c -> merge -> sink", map[string]testRole{"a": large, "b": large, "c": taggingRole("c", 30)})
		cl.startAll("merge")
		cl.budget = datapath.NewBudget(1 << 20)
		cl.startAll()
		cl.waitForSource(cl.startSource(1, &numberedReader{n: 10}))
		if len(cl.dead.stored) != 10 || !strings.HasPrefix(string(cl.dead.stored[0].Record.Body), "record ") {
			t.Errorf("the letters are %.40q", cl.dead.all())
		}
	})
}

// One source record has two descendants. One is acked, and then all nodes that know of that crash. The other descendant
// must not wait for it.
func TestPartlyAckedGroupDoesNotBlock(t *testing.T) {
	lines := stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
		return e.Emit(ctx, stream.Out{Body: []byte("0\n1")})
	})
	records := stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
		return e.EmitBatch(ctx, []stream.Out{{Body: []byte("0")}, {Body: []byte("1")}})
	})
	for name, test := range map[string]struct {
		graph string
		f     stream.Handler
	}{
		"Keyed lines":     {"tap -> f -> a -> order -> sink; a -> b -> log", lines},
		"behind an order": {"tap -> f -> first -> a -> order -> sink; a -> b -> log", records},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl, _ := newTaggingCluster(t, test.graph, map[string]testRole{
					"f": {handler: test.f}, "b": {handler: slowAt(1)}, "first": {handler: passThrough, gather: &datapath.Assembly{Order: true}},
					"log": {sink: sinkhandler.New(sinkhandler.Config{Sink: discardSink{}})},
				})
				cl.startAll()
				done := cl.startSource(1, &numberedReader{n: 1})
				time.Sleep(time.Second)
				cl.kill("a1")
				cl.kill("order1")
				cl.start("order1")
				cl.start("a1")
				cl.waitForSource(done)
			})
		})
	}
}

// steadyReader is a numberedReader that returns 200 records per second.
type steadyReader struct{ numberedReader }

func (r *steadyReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	time.Sleep(5 * time.Millisecond)
	return r.numberedReader.Next(ctx)
}

// A part that arrives after its fork was merged without it produces no second row.
func TestMergeLatePart(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if numberOf(string(r.Body)) == 5 {
				time.Sleep(5500 * time.Millisecond)
			}
			return e.Emit(ctx, stream.Out{Body: append([]byte("late "), r.Body...)})
		})
		cl, out := newForkCluster(t, slow, datapath.Assembly{Any: true, Timeout: time.Second}, "a", "b", "merge", "sink")
		_, done := cl.rig.source(cl.tap, cl.budget, &steadyReader{numberedReader{n: 3000}})
		cl.waitForSource(done)
		if len(out.all) != 3000 {
			t.Errorf("%d rows of 3000 records", len(out.all))
		}
	})
}

// A part that reaches a node long after the other parts were acked does not wait for them.
func TestLatePartOfAckedForkDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _ := newForkCluster(t, passThrough, datapath.Assembly{}, "a", "b", "merge", "sink")
		cl.nodes["b1"].in.cfg.dropAcks = true
		_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: 1})
		time.Sleep(time.Second)
		cl.kill("b1")
		cl.kill("merge1")
		time.Sleep(10 * time.Second)
		cl.start("merge1")
		cl.start("b1")
		cl.waitForSource(done)
	})
}

// Two outputs of a record are redelivered after everything has finished. The inner merge remembers only one of them, so
// the other reaches the outer merge alone.
func TestLatePartAtOuterMergeDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		twice := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			return errors.Join(e.Emit(ctx, r.Out), e.Emit(ctx, r.Out))
		})
		merge := testRole{handler: joinWithCommas, gather: &datapath.Assembly{}}
		cl := newTestCluster(t, "tap -> f, c; f -> a, b -> inner -> outer; c -> outer -> sink", map[string]testRole{
			"f": {handler: twice}, "a": {handler: passThrough}, "b": {handler: passThrough}, "c": {handler: passThrough}, "inner": merge, "outer": merge,
			"sink": {sink: sinkhandler.New(sinkhandler.Config{Sink: discardSink{}})},
		})
		for _, id := range []topology.NodeID{"f1", "a1", "b1", "c1", "inner1", "outer1", "sink1"} {
			cl.start(id)
		}
		synctest.Wait()
		cl.nodes["f1"].in.cfg.dropAcks, cl.nodes["c1"].in.cfg.dropAcks = true, true
		_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: 1})
		time.Sleep(time.Second)
		inner := cl.nodes["inner1"].in
		inner.mu.Lock()
		groups := privateField(inner.assembly.Assembler, "groups")
		groups.SetMapIndex(groups.MapKeys()[0], reflect.Value{}) // The merge forgets one of its two forks.
		inner.mu.Unlock()
		for _, id := range []topology.NodeID{"outer1", "f1", "c1"} {
			cl.kill(id)
			cl.start(id)
		}
		cl.waitForSource(done)
	})
}
