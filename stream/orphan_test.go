package stream

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream/wire"
)

// What roles that gather do when a tap dies, or begins again.

// read starts a generation of the tap's source.
func (m *team) read(gen uint64, reader Reader) chan error {
	s := NewSource(SourceConfig{ID: 1, Gen: gen, Partition: "test", Reader: reader, Outlet: m.tap, Budget: m.tap.cfg.Budget})
	done := make(chan error, 1)
	m.r.group.Go(func() { done <- s.Run(m.r.ctx, m.r.ctx) })
	return done
}

// slowAt hands records on, and takes a minute for the one with this number.
func slowAt(number int) Handler {
	return Each(func(ctx context.Context, r Record, e Emitter) error {
		if numberOf(string(r.Body)) == number {
			time.Sleep(time.Minute)
		}
		return e.Emit(ctx, r.Out)
	})
}

// numbersOf returns the numbers of the rows from lo to below hi, in their order.
func numbersOf(out *rows, lo, hi int) (ns []int) {
	for _, row := range out.all {
		if n := numberOf(row); n >= lo && n < hi {
			ns = append(ns, n)
		}
	}
	return ns
}

// gathered counts the groups of all merges, and the records that wait for their turn in an order.
func (m *team) gathered() (n int) {
	for _, w := range m.nodes {
		w.in.mu.Lock()
		if g := w.in.gather; g != nil {
			n += len(g.groups)
			for _, q := range g.sources {
				n += q.held
			}
		}
		w.in.mu.Unlock()
	}
	return n
}

// The node of a fork dies for good while a branch stands still. No node keeps the parts that wait for this branch.
func TestOrphansAreDropped(t *testing.T) {
	for _, graph := range []string{
		"tap -> f -> a, stopped -> merge -> sink",
		"tap -> f -> a, stopped; a -> b -> c; c, stopped -> merge -> sink",
		"tap -> f -> a, stopped; a -> b, c -> inner; inner, stopped -> merge -> sink",
		"tap -> f -> stopped, a -> order -> sink",
	} {
		synctest.Test(t, func(t *testing.T) {
			merge, out := role{handler: join, gather: &Gather{}}, &rows{}
			m := newTeam(t, graph, map[string]role{
				"f": {handler: pass}, "a": {handler: pass}, "b": {handler: pass}, "c": {handler: pass}, "stopped": {handler: pass},
				"inner": merge, "merge": merge, "order": {handler: pass, gather: &Gather{Order: true}},
				"sink": {sink: NewSinkHandler(SinkHandlerConfig{Sink: out})},
			})
			m.budget = NewBudget(0) // of all but the tap
			m.startAll()
			m.nodes["stopped1"].in.Pause(true)
			const n = 20
			done := m.read(1, &numbers{n: n})
			time.Sleep(time.Minute)
			if m.gathered() == 0 {
				t.Errorf("%s: no part waits", graph)
			}
			m.kill("f1")
			synctest.Wait()
			m.nodes["stopped1"].in.Pause(false)
			time.Sleep(time.Minute)
			if held := m.budget.Held(); held != 0 {
				t.Errorf("%s: %d bytes are held", graph, held)
			}
			if left := m.gathered(); left > 0 {
				t.Errorf("%s: %d groups or records still wait", graph, left)
			}
			m.start("f1") // the tap still has all records
			m.finish(done)
			if got := slices.Compact(slices.Sorted(slices.Values(numbersOf(out, 0, n)))); len(got) != n {
				t.Errorf("%s: the sink has %v", graph, got)
			}
		})
	}
}

// newOrder makes a team of one worker and a sink that keeps order.
func newOrder(t *testing.T, a Handler) (*team, *rows) {
	out := &rows{}
	m := newTeam(t, "tap -> a -> sink", map[string]role{
		"a": {handler: a}, "sink": {sink: NewSinkHandler(SinkHandlerConfig{Sink: out}), gather: &Gather{Order: true}},
	})
	m.start("a1")
	m.start("sink1")
	return m, out
}

// Nothing says which of two generations is the newer one. So records of one do not disturb the order of the other.
func TestOrderOfTwoGenerations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, out := newOrder(t, slowAt(5))
		done := m.read(2, &steady{numbers{n: 20}})
		time.Sleep(time.Second)
		m.read(1, &numbers{at: 100, n: 110})
		m.finish(done)
		if got := numbersOf(out, 0, 100); len(got) != 20 || !slices.IsSorted(got) {
			t.Errorf("the sink has %v", got)
		}
	})
}

// The last mark that came was of another generation. A new node of an order still learns where the present one goes on.
func TestOrderAfterALateMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newOrder(t, slowAt(5))
		done := m.read(2, &steady{numbers{n: 20}})
		time.Sleep(time.Second)
		m.tap.SendLowWater(wire.LowWater{Source: 1, Gen: 1, Next: 3})
		time.Sleep(time.Second)
		m.kill("sink1")
		m.start("sink1")
		m.finish(done)
	})
}

// truncated is numbers whose input begins anew at their end.
type truncated struct{ numbers }

func (r *truncated) Next(ctx context.Context) (Out, Position, error) {
	out, at, err := r.numbers.Next(ctx)
	if err == io.EOF {
		err = ErrReset
	}
	return out, at, err
}

// The records of an input come before those of the input that has replaced it.
func TestOrderOverAReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, out := newOrder(t, slowAt(5))
		if err := <-m.read(1, &truncated{numbers{n: 10}}); !errors.Is(err, ErrReset) {
			t.Fatal(err)
		}
		m.finish(m.read(2, &numbers{at: 10, n: 20}))
		if got := numbersOf(out, 0, 20); len(got) != 20 || !slices.IsSorted(got) {
			t.Errorf("the sink has %v", got)
		}
	})
}

// A record that is to be tried later keeps its place in the order, also when its link ends meanwhile.
func TestOrderOfARetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out, until := &rows{}, time.Now().Add(5*time.Second)
		busy := Each(func(ctx context.Context, r Record, e Emitter) error {
			if r.ID.Seq == 3 && time.Now().Before(until) {
				return Retry(10*time.Second, errors.New("later"))
			}
			return e.Emit(ctx, r.Out)
		})
		m := newTeam(t, "tap -> a -> order -> sink", map[string]role{
			"a": {handler: pass}, "order": {handler: busy, gather: &Gather{Order: true}},
			"sink": {sink: NewSinkHandler(SinkHandlerConfig{Sink: out})},
		})
		m.startAll()
		done := m.read(1, &numbers{n: 10})
		time.Sleep(time.Second)
		m.kill("a1")
		time.Sleep(time.Second)
		m.start("a1")
		m.finish(done)
		if got := numbersOf(out, 0, 10); len(got) != 10 || !slices.IsSorted(got) {
			t.Errorf("the sink has %v", got)
		}
	})
}

// An order remembers a few generations of a source, however many there were.
func TestOrderForgetsGenerations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, out := newOrder(t, pass)
		for gen := range uint64(50) {
			<-m.read(gen, &numbers{n: 10})
			time.Sleep(time.Second)
		}
		m.r.stop()
		if n := len(m.nodes["sink1"].in.gather.sources); n > marksMax || len(out.all) != 500 {
			t.Errorf("%d rows, and %d generations remembered", len(out.all), n)
		}
	})
}
