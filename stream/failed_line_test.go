package stream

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

	"weir/topology"
)

// numberBlocks is a Reader of blocks with these numbers of lines. The lines are numbered through.
type numberBlocks struct {
	sizes []int
	next  int
}

func (r *numberBlocks) Next(context.Context) (Out, Position, error) {
	if len(r.sizes) == 0 {
		return Out{}, nil, io.EOF
	}
	out := Out{Header: map[string]string{HeaderAt: fmt.Sprint(r.next + 1)}}
	for range r.sizes[0] {
		out.Body = fmt.Appendln(out.Body, r.next)
		r.next++
	}
	out.Body, r.sizes = out.Body[:len(out.Body)-1], r.sizes[1:]
	return out, nil, nil
}

func (r *numberBlocks) Done(Position, error) {}
func (r *numberBlocks) Close() error         { return nil }

// sieve hands on the lines of a block but the bad ones, which it gives up one by one.
func sieve(bad func(n int) bool) Handler {
	return whole(func(ctx context.Context, b *Batch) (err error) {
		for i, r := range b.Records {
			var good [][]byte
			for k, line := range bytes.Split(r.Body, newline) {
				if n := numberOf(string(line)); !bad(n) {
					good = append(good, line)
				} else if err := b.PoisonLine(ctx, i, FailedLine{Index: k, Body: line, Err: fmt.Errorf("bad %d", n)}); err != nil {
					return err
				}
			}
			if good != nil {
				err = errors.Join(err, b.To(i).Emit(ctx, Out{Body: bytes.Join(good, newline)}))
			}
		}
		return err
	})
}

func newRows() (*rows, *SinkHandler) {
	s := new(rows)
	return s, NewSinkHandler(SinkHandlerConfig{Sink: s})
}

// numbers returns the numbers in all that was written, in their order.
func (s *rows) numbers() (ns []int) {
	for line := range strings.FieldsSeq(strings.Join(s.all, "\n")) {
		ns = append(ns, numberOf(line))
	}
	return ns
}

// Blocks with thousands of bad lines, with none, and with nothing else pass nodes that die, and handlers that fail after their letters.
// Each line is written once, or has letters of one ID.
func TestFailedLines(t *testing.T) {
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
			d := &dice{Rand: rand.New(rand.NewPCG(uint64(seed), 0))}
			out, outs := newRows()
			letters, lettersSink := newRows()
			m := newTeam(t, graph, map[string]role{
				"a": {capacity: 2, handler: whole(func(ctx context.Context, b *Batch) error {
					err := sieve(bad).Handle(ctx, b)
					if time.Sleep(20 * time.Millisecond); err == nil && d.roll(5) == 0 {
						return Retry(0, errors.New("later"))
					}
					return err
				})},
				"sink": {sink: outs}, "ordered": {sink: outs, gather: &Gather{Order: true}}, "letters": {sink: lettersSink},
			})
			m.startAll()
			m.start("a2")
			_, done := m.r.source(m.tap, m.budget, &numberBlocks{sizes: sizes})
			m.restart([]topology.NodeID{"a1", "a2"}, 6, d)
			m.finish(done)
			got := out.numbers()
			if !strings.Contains(graph, "ordered") {
				slices.Sort(got)
			}
			if !slices.Equal(got, good) {
				t.Errorf("%q: %d lines were written, want %d", graph, len(got), len(good))
			}
			kept, ids := letters.numbers(), make(map[ID]bool)
			for _, l := range m.dead.letters {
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

// Equal lines of a block have letters of their own.
func TestEqualFailedLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g graves
		r, _ := failing(t, 1, &g, whole(func(ctx context.Context, b *Batch) error {
			l := FailedLine{Body: []byte("x"), Err: errors.New("bad")}
			err := b.PoisonLine(ctx, 0, l)
			l.Index++
			return errors.Join(err, b.PoisonLine(ctx, 0, l))
		}))
		r.stop()
		if len(g.letters) != 2 || g.letters[0].Record.ID == g.letters[1].Record.ID {
			t.Errorf("letters %+v", g.letters)
		}
	})
}

// A store gets the letters of a block together, and no more than the bundles hold. No record is acked before its letters are kept, and
// the wait is no missed deadline.
func TestFailedLinesWait(t *testing.T) {
	for _, tt := range []struct{ blocks, lines, waiting int }{{1, 3, 3}, {1, 3000, bundleLetters}, {40, 300, lettersMax * bundleLetters}} {
		synctest.Test(t, func(t *testing.T) {
			r, b := newRig(t), NewBudget(0)
			defer r.stop()
			g := graves{gate: make(chan struct{})}
			var waiting atomic.Int64
			in := r.inlet(InletConfig{
				Role: "a", Handler: sieve(func(int) bool { return true }), Budget: b, Deadline: time.Second, Attempts: 1,
				Dead: func(ctx context.Context, l Letter) error { waiting.Add(1); return g.Dead(ctx, l) },
			})
			tap := r.outlet("tap", b, "", "a")
			r.link(tap, "tap", "a", in, "n1")
			source, done := r.source(tap, b, &numberBlocks{sizes: slices.Repeat([]int{tt.lines}, tt.blocks)})
			time.Sleep(time.Minute)
			if n, acked := waiting.Load(), source.Stats().Acked; n != int64(tt.waiting) || acked > 0 {
				t.Errorf("%+v: %d letters wait, %d records are acked", tt, n, acked)
			}
			close(g.gate)
			if err := <-done; err != nil || len(g.letters) != tt.blocks*tt.lines || in.Stats().Dead != uint64(len(g.letters)) {
				t.Errorf("%+v: %d letters, %d are counted, %v", tt, len(g.letters), in.Stats().Dead, err)
			}
		})
	}
}

// A merge makes no second letter of a record whose lines have all failed in a branch.
func TestFailedLinesBeforeAMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, sink := newRows()
		m := newTeam(t, "tap -> a, b -> merge -> sink", map[string]role{
			"a": {handler: sieve(func(n int) bool { return n > 0 && n < 4 })}, "b": {handler: sieve(func(int) bool { return false })},
			"merge": {handler: join, gather: &Gather{}}, "sink": {sink: sink},
		})
		m.startAll()
		_, done := m.r.source(m.tap, m.budget, &numberBlocks{sizes: []int{1, 1, 2, 1}})
		m.finish(done)
		if slices.Sort(out.all); !slices.Equal(out.all, []string{"0,0", "4,4"}) {
			t.Errorf("rows %q", out.all)
		}
		if got := m.dead.all(); !slices.Equal(got, []string{"1/1: bad 1", "2/1: bad 2", "3/1: bad 3"}) {
			t.Errorf("letters %q", got)
		}
	})
}

// Only Batch.At shows where a block begins, and not for its parts on a keyed edge.
func TestAt(t *testing.T) {
	for name, want := range map[string]string{"plain": "1", "Keyed": ""} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var seen atomic.Int64
				_, sink := newRows()
				m := newTeam(t, "tap -> a -> sink", map[string]role{"sink": {sink: sink}, "a": {handler: whole(func(_ context.Context, b *Batch) error {
					for i, r := range b.Records {
						if seen.Add(int64(Lines(r.Body))); b.At(i) != want || r.Header != nil {
							t.Errorf("at %q with the headers %v, want %q", b.At(i), r.Header, want)
						}
					}
					return nil
				})}})
				m.startAll()
				_, done := m.r.source(m.tap, m.budget, &numberBlocks{sizes: []int{5}})
				if m.finish(done); seen.Load() != 5 {
					t.Errorf("%d lines came", seen.Load())
				}
			})
		})
	}
}
