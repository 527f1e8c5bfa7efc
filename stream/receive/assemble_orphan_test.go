package receive

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/watermark"
	"weir/stream/send"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
)

// These tests check merges and ordered roles when a tap dies or starts over.

// startSource starts a generation of the tap's source.
func (cl *testCluster) startSource(gen uint64, reader stream.Reader) chan error {
	s := send.NewSource(send.SourceConfig{ID: 1, Gen: gen, Partition: "test", Reader: reader, Outlet: cl.tap, Budget: cl.tap.Config().Budget})
	done := make(chan error, 1)
	cl.rig.group.Go(func() { done <- s.Run(cl.rig.ctx, cl.rig.ctx) })
	return done
}

// slowAt returns a handler that forwards records, and takes a minute for the one with the given number.
func slowAt(number int) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if numberOf(string(r.Body)) == number {
			time.Sleep(time.Minute)
		}
		return e.Emit(ctx, r.Out)
	})
}

// numbersOf returns the numbers of the rows that are in [lo, hi), in order of arrival.
func numbersOf(out *rowSink, lo, hi int) (ns []int) {
	for _, row := range out.all {
		if n := numberOf(row); n >= lo && n < hi {
			ns = append(ns, n)
		}
	}
	return ns
}

// waitingCount returns the number of groups in all merges, plus the number of records that wait in ordered roles.
func (cl *testCluster) waitingCount() (n int) {
	for _, w := range cl.nodes {
		w.in.mu.Lock()
		if g := w.in.assembly; g != nil {
			n += privateField(g.Assembler, "groups").Len()
			for _, cursor := range privateField(g.Assembler, "cursors").Seq2() {
				n += int(cursor.Elem().FieldByName("ringCount").Int())
			}
		}
		w.in.mu.Unlock()
	}
	return n
}

// The node of a fork dies permanently while one branch is stalled. No node may retain the parts that wait for that
// branch.
func TestOrphansAreDropped(t *testing.T) {
	for _, graph := range []string{
		"tap -> f -> a, stopped -> merge -> sink",
		"tap -> f -> a, stopped; a -> b -> c; c, stopped -> merge -> sink",
		"tap -> f -> a, stopped; a -> b, c -> inner; inner, stopped -> merge -> sink",
		"tap -> f -> stopped, a -> order -> sink",
	} {
		synctest.Test(t, func(t *testing.T) {
			merge, out := testRole{handler: joinWithCommas, gather: &datapath.Assembly{}}, &rowSink{}
			cl := newTestCluster(t, graph, map[string]testRole{
				"f": {handler: passThrough}, "a": {handler: passThrough}, "b": {handler: passThrough}, "c": {handler: passThrough}, "stopped": {handler: passThrough},
				"inner": merge, "merge": merge, "order": {handler: passThrough, gather: &datapath.Assembly{Order: true}},
				"sink": {sink: sinkhandler.New(sinkhandler.Config{Sink: out})},
			})
			cl.budget = datapath.NewBudget(0) // applies to all nodes except the tap
			cl.startAll()
			cl.nodes["stopped1"].in.Pause(true)
			const n = 20
			done := cl.startSource(1, &numberedReader{n: n})
			time.Sleep(time.Minute)
			if cl.waitingCount() == 0 {
				t.Errorf("%s: no part waits", graph)
			}
			cl.kill("f1")
			synctest.Wait()
			cl.nodes["stopped1"].in.Pause(false)
			time.Sleep(time.Minute)
			if held := cl.budget.Held(); held != 0 {
				t.Errorf("%s: %d bytes are held", graph, held)
			}
			if left := cl.waitingCount(); left > 0 {
				t.Errorf("%s: %d groups or records still wait", graph, left)
			}
			cl.start("f1") // the tap still has all records
			cl.waitForSource(done)
			if got := slices.Compact(slices.Sorted(slices.Values(numbersOf(out, 0, n)))); len(got) != n {
				t.Errorf("%s: the sink has %v", graph, got)
			}
		})
	}
}

// newOrderCluster returns a cluster with one worker and an ordered sink.
func newOrderCluster(t *testing.T, a stream.Handler) (*testCluster, *rowSink) {
	out := &rowSink{}
	cl := newTestCluster(t, "tap -> a -> sink", map[string]testRole{
		"a": {handler: a}, "sink": {sink: sinkhandler.New(sinkhandler.Config{Sink: out}), gather: &datapath.Assembly{Order: true}},
	})
	cl.start("a1")
	cl.start("sink1")
	return cl, out
}

// It is unknown which of two generations is newer, so the records of one must not disturb the order of the other.
func TestOrderOfTwoGenerations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, out := newOrderCluster(t, slowAt(5))
		done := cl.startSource(2, &steadyReader{numberedReader{n: 20}})
		time.Sleep(time.Second)
		cl.startSource(1, &numberedReader{at: 100, n: 110})
		cl.waitForSource(done)
		if got := numbersOf(out, 0, 100); len(got) != 20 || !slices.IsSorted(got) {
			t.Errorf("the sink has %v", got)
		}
	})
}

// The most recent low-water mark belongs to another generation. A new node of an ordered role must still learn where
// the current generation resumes.
func TestOrderAfterALateMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _ := newOrderCluster(t, slowAt(5))
		done := cl.startSource(2, &steadyReader{numberedReader{n: 20}})
		time.Sleep(time.Second)
		cl.tap.SendLowWater(wire.LowWater{Source: 1, Gen: 1, Next: 3})
		time.Sleep(time.Second)
		cl.kill("sink1")
		cl.start("sink1")
		cl.waitForSource(done)
	})
}

// resettingReader is a numberedReader whose input is reset after the last record.
type resettingReader struct{ numberedReader }

func (r *resettingReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, at, err := r.numberedReader.Next(ctx)
	if err == io.EOF {
		err = stream.ErrReset
	}
	return out, at, err
}

// The records of an input arrive before those of the input that has replaced it.
func TestOrderOverAReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, out := newOrderCluster(t, slowAt(5))
		if err := <-cl.startSource(1, &resettingReader{numberedReader{n: 10}}); !errors.Is(err, stream.ErrReset) {
			t.Fatal(err)
		}
		cl.waitForSource(cl.startSource(2, &numberedReader{at: 10, n: 20}))
		if got := numbersOf(out, 0, 20); len(got) != 20 || !slices.IsSorted(got) {
			t.Errorf("the sink has %v", got)
		}
	})
}

// A record that waits for a retry keeps its position in the order, even if its link closes in the meantime.
func TestOrderOfARetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, until := &rowSink{}, time.Now().Add(5*time.Second)
		busy := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if r.ID.Seq == 3 && time.Now().Before(until) {
				return stream.Retry(10*time.Second, errors.New("later"))
			}
			return e.Emit(ctx, r.Out)
		})
		cl := newTestCluster(t, "tap -> a -> order -> sink", map[string]testRole{
			"a": {handler: passThrough}, "order": {handler: busy, gather: &datapath.Assembly{Order: true}},
			"sink": {sink: sinkhandler.New(sinkhandler.Config{Sink: out})},
		})
		cl.startAll()
		done := cl.startSource(1, &numberedReader{n: 10})
		time.Sleep(time.Second)
		cl.kill("a1")
		time.Sleep(time.Second)
		cl.start("a1")
		cl.waitForSource(done)
		if got := numbersOf(out, 0, 10); len(got) != 10 || !slices.IsSorted(got) {
			t.Errorf("the sink has %v", got)
		}
	})
}

// An ordered role remembers only a few generations of a source, however many there have been.
func TestOrderEvictsOldGenerations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, out := newOrderCluster(t, passThrough)
		for gen := range uint64(50) {
			<-cl.startSource(gen, &numberedReader{n: 10})
			time.Sleep(time.Second)
		}
		cl.rig.stop()
		if n := privateField(cl.nodes["sink1"].in.assembly.Assembler, "cursors").Len(); n > watermark.MaxMarksPerSource || len(out.all) != 500 {
			t.Errorf("%d rows, and %d generations remembered", len(out.all), n)
		}
	})
}
