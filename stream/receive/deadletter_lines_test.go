package receive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// numberedBlockReader is a Reader of blocks with the given numbers of lines. The lines are numbered consecutively
// across blocks.
type numberedBlockReader struct {
	sizes []int
	next  int
}

func (r *numberedBlockReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if len(r.sizes) == 0 {
		return stream.Out{}, nil, io.EOF
	}
	out := stream.Out{Header: map[string]string{stream.HeaderAt: fmt.Sprint(r.next + 1)}}
	for range r.sizes[0] {
		out.Body = fmt.Appendln(out.Body, r.next)
		r.next++
	}
	out.Body, r.sizes = out.Body[:len(out.Body)-1], r.sizes[1:]
	return out, nil, nil
}

func (r *numberedBlockReader) Done(stream.Position, error) {}
func (r *numberedBlockReader) Close() error                { return nil }

// filterBadLines returns a handler that emits the good lines of a block, and turns each bad line into a dead letter.
func filterBadLines(bad func(n int) bool) stream.Handler {
	return handlerFunc(func(ctx context.Context, b *stream.Batch) (err error) {
		for i, r := range b.Records {
			var good [][]byte
			for k, line := range bytes.Split(r.Body, []byte{'\n'}) {
				if n := numberOf(string(line)); !bad(n) {
					good = append(good, line)
				} else if err := b.PoisonLine(ctx, i, stream.FailedLine{Index: k, Body: line, Err: fmt.Errorf("bad %d", n)}); err != nil {
					return err
				}
			}
			if good != nil {
				err = errors.Join(err, b.To(i).Emit(ctx, stream.Out{Body: bytes.Join(good, []byte{'\n'})}))
			}
		}
		return err
	})
}

func newRowSink() (*rowSink, *sinkhandler.Handler) {
	s := new(rowSink)
	return s, sinkhandler.New(sinkhandler.Config{Sink: s})
}

// writtenNumbers returns the numbers in all written rows, in order.
func (s *rowSink) writtenNumbers() (ns []int) {
	for line := range strings.FieldsSeq(strings.Join(s.all, "\n")) {
		ns = append(ns, numberOf(line))
	}
	return ns
}

// Blocks with no, thousands of, and only bad lines pass through nodes that die, and through handlers that fail after
// creating dead letters. Each line is either written once, or has dead letters that all share one ID.
func TestFailedLinesSurviveCrashes(t *testing.T) {
	sizes := slices.Concat([]int{3300}, slices.Repeat([]int{1, 1, 2, 30, 1}, 10), []int{300})
	bad := func(n int) bool { return n < 3000 || n%3 > 0 }
	var good, failed []int
	for n := range 3950 {
		if bad(n) {
			failed = append(failed, n)
		} else {
			good = append(good, n)
		}
	}
	for seed, graph := range []string{
		"tap -> a -> sink", "tap -> a -> sink\na.dead -> letters", "tap -> a -> ordered", "tap -> a -> ordered\na.dead -> letters",
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &lockedRand{Rand: rand.New(rand.NewPCG(uint64(seed), 0))}
			out, outs := newRowSink()
			letters, lettersSink := newRowSink()
			cl := newTestCluster(t, graph, map[string]testRole{
				"a": {capacity: 2, handler: handlerFunc(func(ctx context.Context, b *stream.Batch) error {
					err := filterBadLines(bad).Handle(ctx, b)
					if time.Sleep(20 * time.Millisecond); err == nil && d.next(5) == 0 {
						return stream.Retry(0, errors.New("later"))
					}
					return err
				})},
				"sink": {sink: outs}, "ordered": {sink: outs, gather: &datapath.Assembly{Order: true}}, "letters": {sink: lettersSink},
			})
			cl.startAll()
			cl.start("a2")
			_, done := cl.rig.source(cl.tap, cl.budget, &numberedBlockReader{sizes: sizes})
			cl.restartRandomly([]topology.NodeID{"a1", "a2"}, 6, d)
			cl.waitForSource(done)
			got := out.writtenNumbers()
			if !strings.Contains(graph, "ordered") {
				slices.Sort(got)
			}
			if !slices.Equal(got, good) {
				t.Errorf("%q: %d lines were written, want %d", graph, len(got), len(good))
			}
			kept, ids := letters.writtenNumbers(), make(map[stream.ID]bool)
			for _, l := range cl.dead.stored {
				if l.Reason != "bad "+string(l.Record.Body) {
					t.Fatalf("%q: the letter of %q has the reason %q", graph, l.Record.Body, l.Reason)
				}
				if !ids[l.Record.ID] {
					ids[l.Record.ID], kept = true, append(kept, numberOf(string(l.Record.Body)))
				}
			}
			if slices.Sort(kept); !slices.Equal(kept, failed) || strings.Contains(graph, "dead") != (len(ids) == 0) {
				t.Errorf("%q: %d letters, %d of them in the store, want %d", graph, len(kept), len(ids), len(failed))
			}
		})
	}
}

// Identical lines of a block get separate dead letters.
func TestEqualFailedLinesGetDistinctIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g deadLetterStore
		r, _ := runWithDeadLetters(t, 1, &g, handlerFunc(func(ctx context.Context, b *stream.Batch) error {
			l := stream.FailedLine{Body: []byte("x"), Err: errors.New("bad")}
			err := b.PoisonLine(ctx, 0, l)
			l.Index++
			return errors.Join(err, b.PoisonLine(ctx, 0, l))
		}))
		r.stop()
		if len(g.stored) != 2 || g.stored[0].Record.ID == g.stored[1].Record.ID {
			t.Errorf("letters %+v", g.stored)
		}
	})
}

// The store receives the dead letters of a block concurrently, up to the limit on bundles. No record is acked before
// its dead letters are stored, and that wait does not count against the deadline.
func TestFailedLinesAreBundled(t *testing.T) {
	for _, tt := range []struct{ blocks, lines, waiting int }{{1, 3, 3}, {1, 3000, maxBundleDeadLetters}, {40, 300, maxPendingDeadLetters * maxBundleDeadLetters}} {
		synctest.Test(t, func(t *testing.T) {
			r, b := newTestRig(t), datapath.NewBudget(0)
			defer r.stop()
			g := deadLetterStore{gate: make(chan struct{})}
			var waiting atomic.Int64
			in := r.inlet(InletConfig{
				Role: "a", Handler: filterBadLines(func(int) bool { return true }), Budget: b, Deadline: time.Second, Attempts: 1,
				Dead: func(ctx context.Context, l stream.Letter) error { waiting.Add(1); return g.Dead(ctx, l) },
			})
			tap := r.outlet("tap", b, "", "a")
			r.link(tap, "tap", "a", in, "n1")
			source, done := r.source(tap, b, &numberedBlockReader{sizes: slices.Repeat([]int{tt.lines}, tt.blocks)})
			time.Sleep(time.Minute)
			if n, acked := waiting.Load(), source.Stats().Acked; n != int64(tt.waiting) || acked > 0 {
				t.Errorf("%+v: %d letters wait, %d records are acked", tt, n, acked)
			}
			close(g.gate)
			if err := <-done; err != nil || len(g.stored) != tt.blocks*tt.lines || in.Stats().Dead != uint64(len(g.stored)) {
				t.Errorf("%+v: %d letters, %d are counted, %v", tt, len(g.stored), in.Stats().Dead, err)
			}
		})
	}
}

// A merge creates no second dead letter for a record whose lines have all failed in a branch.
func TestFailedLinesBeforeAMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, sink := newRowSink()
		cl := newTestCluster(t, "tap -> a, b -> merge -> sink", map[string]testRole{
			"a": {handler: filterBadLines(func(n int) bool { return n > 0 && n < 4 })}, "b": {handler: filterBadLines(func(int) bool { return false })},
			"merge": {handler: joinWithCommas, gather: &datapath.Assembly{}}, "sink": {sink: sink},
		})
		cl.startAll()
		_, done := cl.rig.source(cl.tap, cl.budget, &numberedBlockReader{sizes: []int{1, 1, 2, 1}})
		cl.waitForSource(done)
		if slices.Sort(out.all); !slices.Equal(out.all, []string{"0,0", "4,4"}) {
			t.Errorf("rows %q", out.all)
		}
		if got := cl.dead.all(); !slices.Equal(got, []string{"1/1: bad 1", "2/1: bad 2", "3/1: bad 3"}) {
			t.Errorf("letters %q", got)
		}
	})
}

// Only Batch.At reveals where a block starts in the input, and it does not for the parts of a block on a keyed edge.
func TestBatchAt(t *testing.T) {
	for name, want := range map[string]string{"plain": "1", "Keyed": ""} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var seen atomic.Int64
				_, sink := newRowSink()
				cl := newTestCluster(t, "tap -> a -> sink", map[string]testRole{"sink": {sink: sink}, "a": {handler: handlerFunc(func(_ context.Context, b *stream.Batch) error {
					for i, r := range b.Records {
						if seen.Add(int64(stream.Lines(r.Body))); b.At(i) != want || r.Header != nil {
							t.Errorf("at %q with the headers %v, want %q", b.At(i), r.Header, want)
						}
					}
					return nil
				})}})
				cl.startAll()
				_, done := cl.rig.source(cl.tap, cl.budget, &numberedBlockReader{sizes: []int{5}})
				if cl.waitForSource(done); seen.Load() != 5 {
					t.Errorf("%d lines came", seen.Load())
				}
			})
		})
	}
}
