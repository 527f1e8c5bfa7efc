package receive

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/assembly"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/memory"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
	"weir/topology"
)

// These tests give merges and ordered roles records that are too large, rejected or malformed.

// The parts of a fork together exceed the size limit for a record. Their dead letter therefore cannot leave through the
// port "dead", and the node stores it instead.
func TestOversizedForkDeadLetterIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := emittingRole(stream.Out{Body: make([]byte, stream.RecordBytesMax*6/10)})
		cl, _ := newTaggingCluster(t, "tap -> a, b -> merge -> sink; merge.dead -> log", map[string]testRole{"a": large, "b": large, "log": sinkRole(discardSink{}, nil)})
		cl.startAll()
		cl.waitForSource(cl.startSource(1, &numberedReader{n: 1}))
		if len(cl.dead.stored) != 1 {
			t.Errorf("%d letters", len(cl.dead.stored))
		}
	})
}

// A handler produces too much output for one record, and ignores the error. The record must not be acked with only some
// of its outputs.
func TestIgnoredAmplificationErrorFailsRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		careless := stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
			for range 20 {
				_ = e.Emit(ctx, stream.Out{Body: make([]byte, stream.RecordBytesMax)})
			}
			return nil
		})
		cl, out := newTaggingCluster(t, "tap -> a -> order -> sink", map[string]testRole{"a": {handler: careless}})
		cl.startAll()
		cl.waitForSource(cl.startSource(1, &numberedReader{n: 1}))
		if len(out.all) > 0 || len(cl.dead.stored) != 1 || !strings.HasPrefix(cl.dead.stored[0].Reason, "too much output") {
			t.Errorf("%d rows, %d letters", len(out.all), len(cl.dead.stored))
		}
	})
}

// rejectingSink rejects record 7. Its first Write without that record fails too.
type rejectingSink struct {
	rowSink
	failed atomic.Bool
}

func (s *rejectingSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if slices.ContainsFunc(rs, func(r stream.Record) bool { return r.ID.Seq == 7 }) {
		return stream.Poison(errors.New("bad"))
	}
	if !s.failed.Swap(true) {
		return errors.New("once")
	}
	return s.rowSink.Write(ctx, rs, seen)
}

// A Write fails while the sink bisects a batch to find the record that it rejects. Later records must neither overtake
// those of that Write, nor fail with them.
func TestOrderWhileBisecting(t *testing.T) {
	for attempts, want := range map[int][]int{3: {0, 1, 2, 3, 4, 5, 6}, 1: {4, 5, 6}} {
		synctest.Test(t, func(t *testing.T) {
			out := &rejectingSink{}
			cl, _ := newTaggingCluster(t, "tap -> a -> sink", map[string]testRole{"a": {handler: slowAt(0)}, "sink": sinkRole(out, &datapath.Assembly{Order: true})})
			cl.attempts = attempts
			cl.startAll()
			cl.waitForSource(cl.startSource(1, &numberedReader{n: 8}))
			if got := numbersOf(&out.rowSink, 0, 8); !slices.Equal(got, want) {
				t.Errorf("with %d attempts the sink has %v", attempts, got)
			}
		})
	}
}

// A stalled lossy branch holds one record that exceeds the tap's part of the memory budget. The tap must continue to
// read for its ordered role.
func TestLossyBranchDoesNotBlockOrderedRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _ := newTaggingCluster(t, "tap -> sink, log", map[string]testRole{"sink": sinkRole(discardSink{}, &datapath.Assembly{Order: true}), "log": sinkRole(discardSink{}, nil)})
		cl.tap.Config().Share = 1
		cl.startAll()
		synctest.Wait()
		routes := cl.routes("tap")
		routes[topology.Edge{From: "tap", To: "log"}] = topology.Route{Lossy: topology.LossyNewest}
		cl.tap.Route(routes)
		cl.tap.Revise(cl.pipeline.Graph.Out("tap"), "")
		cl.nodes["log1"].in.Pause(true)
		cl.waitForSource(cl.startSource(1, &numberedReader{n: 3}))
	})
}

// This test relies on the race detector.
func TestNackDuringGraphChange(t *testing.T) {
	failsOnce := stream.Each(func(_ context.Context, r stream.Record, _ stream.Emitter) error {
		if r.Attempt == 1 {
			return errors.New("once")
		}
		return nil
	})
	cl, _ := newTaggingCluster(t, "tap -> a -> sink", map[string]testRole{"a": {handler: failsOnce}})
	cl.startAll()
	done := cl.startSource(1, &numberedReader{n: 500})
	for len(done) == 0 {
		cl.tap.Revise(cl.pipeline.Graph.Out("tap"), "")
		time.Sleep(50 * time.Microsecond) // interval between two changes
	}
	cl.waitForSource(done)
}

// FuzzForgedTrails makes a peer send three records with arbitrary sequence paths. No node may panic.
func FuzzForgedTrails(f *testing.F) {
	graphs := []string{"tap -> a -> order -> sink", "tap -> order -> sink", "tap -> merge, a; a -> merge -> order -> sink",
		"tap -> f -> a, b -> merge -> order -> sink"}
	for graph := range graphs {
		for _, t := range []seqpath.Path{{seqpath.OrderedFlag}, slices.Clip(seqpath.Path{seqpath.OrderedFlag}.AppendFork(1))} {
			f.Add(uint8(graph), true, uint8(1), []byte(t.AppendIndex(0, false)), []byte(t.AppendIndex(1, true)), []byte{})
		}
	}
	f.Add(uint8(0), false, uint8(1), make([]byte, 2<<10), []byte{}, []byte{}) // one more element makes the path too long
	f.Fuzz(func(t *testing.T, graph uint8, suspect bool, attempt uint8, a, b, c []byte) {
		synctest.Test(t, func(t *testing.T) {
			cl, _ := newTaggingCluster(t, graphs[int(graph)%len(graphs)], nil)
			cl.startAll()
			defer cl.rig.stop()
			for i, trail := range [][]byte{a, b, c} {
				cl.injectRecord(t, i, wire.Record{Source: 1, Suspect: suspect, Attempt: uint64(attempt), SequencePath: trail})
			}
			time.Sleep(5 * time.Second) // virtual time: the senders scan, and send their tombstones
		})
	})
}

// Each put is a generation of its own. A merge with a timeout must not retain the forks of all of them.
func TestMergeEvictsShortGenerations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _ := newTaggingCluster(t, "tap -> a, b -> merge -> sink", map[string]testRole{"merge": {handler: joinWithCommas, gather: &datapath.Assembly{Timeout: time.Minute}}})
		cl.startAll()
		for gen := range uint64(100) {
			<-cl.startSource(gen, &numberedReader{n: 10})
		}
		time.Sleep(time.Minute) // virtual time: the next low-water mark triggers the eviction
		cl.waitForSource(cl.startSource(100, &numberedReader{n: 1}))
		if n := privateField(cl.nodes["merge1"].in.assembly.Assembler, "groups").Len(); n > 10 {
			t.Errorf("it has %d groups", n)
		}
	})
}

// A merge also evicts the timed-out forks of short generations.
func TestMergeEvictsTimedOutForks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		late := stream.Each(func(context.Context, stream.Record, stream.Emitter) error {
			time.Sleep(2 * time.Second) // virtual time: longer than the timeout
			return nil
		})
		cl, _ := newTaggingCluster(t, "tap -> a, b -> merge -> sink",
			map[string]testRole{"b": {handler: late, capacity: 64}, "merge": {handler: joinWithCommas, gather: &datapath.Assembly{Any: true, Timeout: time.Second}}})
		cl.startAll()
		for gen := range uint64(10) {
			cl.startSource(gen, &numberedReader{n: 1})
			time.Sleep(100 * time.Millisecond) // virtual time: all generations end within a second
		}
		time.Sleep(time.Minute) // virtual time: the next low-water mark triggers the eviction
		cl.waitForSource(cl.startSource(100, &numberedReader{n: 1}))
		if n := privateField(cl.nodes["merge1"].in.assembly.Assembler, "groups").Len(); n > 1 {
			t.Errorf("it has %d groups", n)
		}
	})
}

// A generation has no low-water mark yet, and older generations occupy all entries for marks. A part of its already
// merged fork is redelivered, and must not time out.
func TestMergeRetainsGenerationWithoutMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, out := newTaggingCluster(t, "tap -> a, b -> merge -> sink; a -> log",
			map[string]testRole{"merge": {handler: joinWithCommas, gather: &datapath.Assembly{Any: true, Timeout: time.Second / 2}}, "log": sinkRole(discardSink{}, nil)})
		cl.startAll()
		for gen := range uint64(watermark.MaxMarksPerSource) {
			<-cl.startSource(gen, &numberedReader{n: 1})
		}
		cl.nodes["log1"].in.Pause(true)
		done := cl.startSource(watermark.MaxMarksPerSource, &numberedReader{n: 1})
		time.Sleep(time.Second / 2) // virtual time: the fork is merged
		cl.kill("a1")
		time.Sleep(5 * time.Second) // virtual time: the merge evicts what it may
		cl.start("a1")
		cl.nodes["log1"].in.Pause(false)
		cl.waitForSource(done)
		if got := out.all[watermark.MaxMarksPerSource:]; len(got) != 1 {
			t.Errorf("rows %q", got)
		}
	})
}

// The outputs of a block may exceed the memory budget, as long as those of each line are within the limit. A merge is
// told the size of the block.
func TestAmplificationLimitIsPerLine(t *testing.T) {
	for graph, want := range map[string]int{"tap -> f -> a -> order -> sink": 20, "tap -> f -> a, b -> merge -> sink": 21} {
		synctest.Test(t, func(t *testing.T) {
			each := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
				fork := e.(*handlercall.Emitter)
				if lines, filled := fork.ForkLines(); lines != 21 || filled != 20 || fork.Branch(19) != 0 || fork.Branch(20) != 1 {
					t.Errorf("%d lines, %d filled, branches %d and %d", lines, filled, fork.Branch(19), fork.Branch(20))
				}
				for _, p := range r.Parts {
					if err := e.Emit(ctx, p.Out); err != nil {
						return err
					}
				}
				return nil
			})
			cl, out := newTaggingCluster(t, graph, map[string]testRole{
				"f":     emittingRole(stream.Out{Body: []byte(strings.Repeat("x\n", 20))}),
				"a":     emittingRole(slices.Repeat([]stream.Out{{Body: make([]byte, 100<<10)}}, 20)...),
				"merge": {handler: each, gather: &datapath.Assembly{}},
			})
			cl.budget = datapath.NewBudget(1 << 20)
			cl.startAll()
			cl.waitForSource(cl.startSource(1, &numberedReader{n: 1}))
			if len(out.all) != want || len(cl.dead.stored) > 0 {
				t.Errorf("%s: %d rows and %d letters", graph, len(out.all), len(cl.dead.stored))
			}
		})
	}
}

// The bookkeeping for a small record at a merge is much larger than the record, and must count toward the budget.
func TestMergeCountsBookkeepingOfWaitingParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _ := newTaggingCluster(t, "tap -> a, b -> merge -> sink", map[string]testRole{"b": {handler: slowAt(0)}})
		cl.startAll()
		done := cl.startSource(1, &numberedReader{n: 1})
		synctest.Wait()
		counted := -int64(memory.BufferCapacityFor(0))
		for _, n := range cl.nodes {
			counted += n.in.heldBuffers.ReceivedBytes.Load()
		}
		needed := reflect.TypeFor[assembly.Group]().Size() + reflect.TypeFor[assembly.Part]().Size() + reflect.TypeFor[acktrack.Tracker]().Size()
		if counted < int64(needed) {
			t.Errorf("a waiting part needs %d bytes in addition to its buffer, but %d are counted", needed, counted)
		}
		cl.waitForSource(done)
	})
}

// injectRecord sends r to the first role after the tap, as if it came from the tap. It opens link number n for that, because an
// earlier record may have closed its link.
func (cl *testCluster) injectRecord(t *testing.T, n int, r wire.Record) {
	edge := cl.pipeline.Graph.Out("tap")[0]
	r.Keyed = cl.routes("tap")[edge].Owners != nil
	s := newScriptedSender(t, cl.rig, cl.nodes[topology.NodeID(edge.To+"1")].in, topology.NodeID(fmt.Sprint("forger", n)), 1)
	buf := memory.NewBuffer(wire.BatchPrefix)
	buf.AppendRecord(0, &r)
	buf.FinishFrame(false)
	_, _ = s.conn.Write(buf.Data) // The receiver may close the link first.
	synctest.Wait()
}
