package receive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// The dead letters of a role can be forked and merged.
func TestDeadLettersAreForked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &rowSink{}
		bad := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if numberOf(string(r.Body))%3 == 0 {
				return stream.Poison(fmt.Errorf("bad"))
			}
			return e.Emit(ctx, stream.Out{Body: r.Body})
		})
		end := sinkhandler.New(sinkhandler.Config{Sink: out})
		cl := newTestCluster(t, "tap -> f -> good; f.dead -> a, b -> merge -> sink", map[string]testRole{
			"f": {handler: bad}, "a": {handler: passThrough}, "b": {handler: passThrough}, "merge": {handler: joinWithCommas, gather: &datapath.Assembly{}},
			"sink": {sink: end}, "good": {sink: sinkhandler.New(sinkhandler.Config{Sink: newMemorySink()})},
		})
		for _, name := range cl.pipeline.Graph.Roles() {
			if name != "tap" {
				cl.start(topology.NodeID(name + "1"))
			}
		}
		_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: 30})
		cl.waitForSource(done)
		if len(out.all) != 10 {
			t.Errorf("%d rows, want 10: %q %q", len(out.all), out.all, cl.dead.all())
		}
	})
}

// A part that arrives after its source record is acked blocks nothing.
func TestLatePartOfAckedSourceRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n atomic.Int32
		slowOnce := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if n.Add(1) == 1 {
				time.Sleep(3 * time.Second)
			}
			return e.Emit(ctx, stream.Out{Body: r.Body})
		})
		cl, _ := newForkCluster(t, slowOnce, datapath.Assembly{}, "a", "b", "merge", "sink")
		_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: 1})
		time.Sleep(time.Second)
		cl.nodes["b1"].links[0].sever()
		for _, e := range cl.pipeline.Graph.Out("tap") {
			if e.To == "b" {
				cl.rig.linkOf("n0", cl.tap, e, cl.nodes["b1"].in, "b1")
			}
		}
		<-done
		time.Sleep(time.Minute)
		for _, st := range cl.nodes["b1"].out.Stats() {
			if st.Inflight > 0 {
				t.Errorf("%d records of b are never acked", st.Inflight)
			}
		}
		cl.rig.stop()
	})
}

// The outputs for the good lines of a record continue downstream, in addition to the dead letter for its bad lines.
func TestGoodLinesContinueBesideDeadLetter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, g := range []*datapath.Assembly{nil, {Order: true}} {
			out := &rowSink{}
			h := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
				if err := e.Emit(ctx, stream.Out{Body: r.Body}); err != nil {
					return err
				}
				return stream.PoisonLines(fmt.Errorf("line"), []byte("l"), "1")
			})
			cl := newTestCluster(t, "tap -> a -> sink", map[string]testRole{"a": {handler: h}, "sink": {sink: sinkhandler.New(sinkhandler.Config{Sink: out}), gather: g}})
			cl.start("a1")
			cl.start("sink1")
			_, done := cl.rig.source(cl.tap, cl.budget, &numberedReader{n: 5})
			cl.waitForSource(done)
			if len(out.all) != 5 || len(cl.dead.stored) != 5 {
				t.Errorf("%d rows and %d dead letters of 5 records", len(out.all), len(cl.dead.stored))
			}
		}
	})
}

// A dead letter sends a tombstone to an ordered role, and also goes to the port "dead". "send: split" must not choose
// between the two.
func TestDeadLetterOfSplittingRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bad := &rowSink{}
		cl, _ := newTaggingCluster(t, "tap -> f -> a, b -> order -> sink; f.dead -> bad", map[string]testRole{
			"f":   {handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return stream.Poison(errors.New("bad")) })},
			"bad": {sink: sinkhandler.New(sinkhandler.Config{Sink: bad})},
		})
		cl.startAll()
		cl.nodes["f1"].out.Revise(cl.pipeline.Graph.Out("f"), topology.SendSplit)
		cl.waitForSource(cl.startSource(1, &numberedReader{n: 5}))
		if len(bad.all) != 5 {
			t.Errorf("%d of 5 letters", len(bad.all))
		}
	})
}

// A merge can stop the run even if the link of the first part has closed.
func TestMergeStopsTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		broken := stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
			time.Sleep(5 * time.Second)
			return &stream.ConfigError{Err: errors.New("no such program")}
		})
		cl, _ := newTaggingCluster(t, "tap -> a, b -> merge -> sink", map[string]testRole{"merge": {handler: broken, gather: &datapath.Assembly{}}})
		defer cl.rig.stop()
		cl.startAll()
		cl.startSource(1, &numberedReader{n: 1})
		time.Sleep(time.Second)
		cl.kill("a1")
		cl.start("a1")
		time.Sleep(time.Minute)
		if len(cl.rig.failed) == 0 {
			t.Error("the run goes on")
		}
	})
}

// Two ordered roles finish both outputs of a record, and then lose their state. The first output is redelivered to one
// role, and the second to the other. Neither output is therefore fully acked, and the role that produced them cannot
// tell that the ordered roles are done.
func TestAcksLostCrosswise(t *testing.T) {
	detours := func(output byte) testRole {
		return testRole{handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if r.Body[0] == output {
				r.Port = "side"
			}
			return e.Emit(ctx, r.Out)
		})}
	}
	for _, middle := range []string{"f -> x, y", "f -> b, c -> merge, inner; merge -> x; inner -> y"} {
		t.Run(middle, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				left, right, passes := &rowSink{}, &rowSink{}, testRole{handler: passThrough}
				cl, _ := newTaggingCluster(t, "tap -> g -> a -> "+middle+"; x.side -> p; y.side -> q; x, p -> left; y, q -> right; g -> log", map[string]testRole{
					"a": emittingRole(stream.Out{Body: []byte("1")}, stream.Out{Body: []byte("2")}), "x": detours('1'), "y": detours('2'),
					"f": passes, "b": passes, "c": passes, "p": passes, "q": passes,
					"left": sinkRole(left, &datapath.Assembly{Order: true}), "right": sinkRole(right, &datapath.Assembly{Order: true}), "log": sinkRole(discardSink{}, nil),
				})
				restart := func(ids ...topology.NodeID) {
					for _, id := range ids {
						if cl.nodes[id] != nil {
							cl.kill(id)
							cl.start(id)
						}
					}
					time.Sleep(100 * time.Millisecond) // virtual time: lets all possible acks arrive
				}
				cl.startAll()
				cl.nodes["log1"].in.Pause(true)
				done := cl.startSource(1, &numberedReader{n: 1})
				restart()
				cl.nodes["p1"].in.Pause(true)
				cl.nodes["q1"].in.Pause(true)
				restart("merge1", "inner1", "g1", "log1")
				restart("merge1", "inner1", "left1", "right1", "p1", "q1")
				cl.waitForSource(done)
				if len(left.all) != 2 || len(right.all) != 2 {
					t.Errorf("rows %q and %q", left.all, right.all)
				}
			})
		})
	}
}

// The node upstream of an ordered role dies, and its records become suspects. The ordered role waits for them, so new
// records must not delay them.
func TestSuspectsUpstreamOfOrderedRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		program := make(chan struct{}, 1) // the program works on one record at a time
		cl, out := newTaggingCluster(t, "tap -> a -> order -> sink", map[string]testRole{"a": {capacity: 64,
			handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
				if program <- struct{}{}; ctx.Err() == nil {
					time.Sleep(20 * time.Millisecond) // virtual time: 50 records per second
				}
				<-program
				return e.Emit(ctx, r.Out)
			})}})
		rowsAfter := func(d time.Duration) int {
			time.Sleep(d) // virtual time
			out.mu.Lock()
			defer out.mu.Unlock()
			return len(out.all)
		}
		cl.startAll()
		done := cl.startSource(1, &numberedReader{n: 2000})
		before := rowsAfter(5 * time.Second)
		cl.kill("a1")
		cl.start("a1")
		if n := rowsAfter(8*time.Second) - before; n < 300 {
			t.Errorf("%d rows came in the time for 400", n)
		}
		cl.waitForSource(done)
	})
}

// A role numbers its attempts, and dies when one of two copies has reached the ordered role. Both rows must come from
// the second attempt.
func TestOrderedRoleGetsCopiesOfOneAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		stamps := stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
			return e.Emit(ctx, stream.Out{Body: fmt.Append(nil, attempts.Add(1))})
		})
		cl, out := newTaggingCluster(t, "tap -> f -> a, b -> order -> sink", map[string]testRole{"f": {handler: stamps}, "a": {handler: passThrough}, "b": {handler: passThrough}})
		cl.startAll()
		cl.nodes["b1"].in.Pause(true)
		done := cl.startSource(1, &numberedReader{n: 1})
		time.Sleep(50 * time.Millisecond) // virtual time: the first attempt passes role a
		cl.nodes["a1"].in.Pause(true)
		cl.kill("f1")
		cl.kill("b1")
		cl.start("b1")
		cl.start("f1")
		time.Sleep(500 * time.Millisecond) // virtual time: the second attempt passes role b
		cl.nodes["a1"].in.Pause(false)
		cl.waitForSource(done)
		if !slices.Equal(out.all, []string{"2", "2"}) {
			t.Errorf("rows %q", out.all)
		}
	})
}

// One edge group stalls for a while. The done tombstones for the other group must not wait for a role that has no node,
// and that no record needs.
func TestDoneTombstonesSkipRoleWithoutNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _ := newTaggingCluster(t, "tap -> g -> f -> b -> order -> sink; f.side -> a -> order; f -> x -> right",
			map[string]testRole{"g": emittingRole(stream.Out{}, stream.Out{}), "f": {handler: passThrough}, "b": {handler: passThrough}, "x": {handler: passThrough},
				"right": sinkRole(discardSink{}, &datapath.Assembly{Order: true})})
		cl.startAll("a")
		cl.nodes["right1"].in.Pause(true)
		done := cl.startSource(1, &numberedReader{n: 1})
		time.Sleep(2 * otherEdgesDoneDelay) // virtual time
		cl.nodes["right1"].in.Pause(false)
		cl.waitForSource(done)
	})
}

// Two records with the same key are orphans. The first is handled, and then their node dies. The second must not go to
// the next node alone, because it would overtake the first.
func TestKeyedOrphansLeaveNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var got []uint64
		notes := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			mu.Lock()
			got = append(got, r.ID.Seq)
			mu.Unlock()
			return e.Emit(ctx, r.Out)
		})
		hangsAtSecond := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if r.ID.Seq == 1 {
				<-ctx.Done()
			}
			return e.Emit(ctx, r.Out)
		})
		oneKey := emittingRole(stream.Out{Body: []byte("key")})
		oneKey.gather = &datapath.Assembly{Order: true}
		cl, _ := newTaggingCluster(t, "tap -> g -> f -> a -> order -> sink", map[string]testRole{"g": {handler: passThrough}, "f": oneKey, "a": {handler: hangsAtSecond}})
		cl.startAll()
		cl.nodes["sink1"].in.Pause(true)
		done := cl.startSource(1, &numberedReader{n: 2})
		time.Sleep(time.Second / 2) // virtual time: role a has both records
		cl.kill("g1")
		time.Sleep(2 * scanInterval) // virtual time: role f scans for orphans
		cl.kill("a1")
		cl.roles["a"] = testRole{handler: notes}
		cl.start("a1")
		cl.start("g1")
		cl.nodes["sink1"].in.Pause(false)
		cl.waitForSource(done)
		if got[0] != 0 {
			t.Errorf("the next node got the records %v", got)
		}
	})
}
