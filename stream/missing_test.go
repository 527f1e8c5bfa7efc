package stream

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/topology"
)

// What a merge does where parts are missing, late or too large.

// pass hands a record on as it is.
var pass = Each(func(ctx context.Context, r Record, e Emitter) error { return e.Emit(ctx, Out{Body: r.Body}) })

// newFork makes a team of two branches and a merge, with nodes for these roles.
func newFork(t *testing.T, b Handler, gather Gather, roles ...string) (*team, *rows) {
	out := &rows{}
	m := newTeam(t, "tap -> a, b -> merge -> sink", map[string]role{
		"a": {handler: pass}, "b": {handler: b}, "merge": {handler: join, gather: &gather},
		"sink": {sink: NewSinkHandler(SinkHandlerConfig{Sink: out})},
	})
	for _, name := range roles {
		m.start(topology.NodeID(name + "1"))
	}
	return m, out
}

// Parts that have too many bytes together are a dead letter.
func TestMergeAmplification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := Each(func(ctx context.Context, r Record, e Emitter) error {
			for range 2 {
				if err := e.Emit(ctx, Out{Body: []byte(strings.Repeat("x", 100<<10))}); err != nil {
					return err
				}
			}
			return nil
		})
		m, out := newFork(t, large, Gather{}, "a", "b", "sink")
		budget := m.budget
		m.budget = NewBudget(512 << 10) // that of the merge alone
		m.start("merge1")
		_, done := m.r.source(m.tap, budget, &numbers{n: 3})
		m.finish(done)
		if len(out.all) != 0 || len(m.dead.letters) != 3 || !strings.Contains(m.dead.letters[0].Reason, "amplification") {
			t.Errorf("%d rows and the letters %q, want 3 letters of amplification", len(out.all), m.dead.all())
		}
	})
}

// A timeout makes a dead letter where a branch takes too long. It makes none where something else holds the parts up.
func TestMergeTimeout(t *testing.T) {
	for _, test := range []struct {
		what       string
		b          role
		late       string // the role whose node starts after a minute
		n, letters int
	}{
		{"a slow record", marks("b", 60, 0), "", 20, 1},
		{"a branch without a node", marks("b"), "b", 20, 0},
		{"backpressure", marks("b", 0.01), "sink", 2000, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, out := newFork(t, test.b.handler, Gather{Timeout: 30 * time.Second})
			m.startAll(test.late)
			done := m.read(1, &numbers{n: test.n})
			time.Sleep(time.Minute)
			m.startAll()
			m.finish(done)
			if len(out.all) != test.n-test.letters || len(m.dead.letters) != test.letters {
				t.Errorf("%s: %d rows and %d dead letters of %d records", test.what, len(out.all), len(m.dead.letters), test.n)
			}
		})
	}
}

// Parts that have moved to a new node do not time out at the old one, also while the low-water mark stands still.
func TestMergeTimeoutAfterAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, out := newFork(t, marks("b", 2).handler, Gather{Timeout: 30 * time.Second})
		m.startAll()
		m.nodes["sink1"].in.Pause(true)
		done := m.read(1, &numbers{n: 20})
		time.Sleep(time.Second)
		m.start("merge2")
		time.Sleep(time.Minute)
		m.nodes["sink1"].in.Pause(false)
		m.finish(done)
		if len(out.all) != 20 || len(m.dead.letters) != 0 {
			t.Errorf("%d rows and %d dead letters of 20 records", len(out.all), len(m.dead.letters))
		}
	})
}

// A fork that is too large gives its buffers back, and still knows which parts it has.
func TestAmplifiedForkWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := role{handler: Each(func(ctx context.Context, r Record, e Emitter) error {
			time.Sleep(time.Duration(r.ID.Seq) * time.Second)
			return e.Emit(ctx, Out{Body: append(slices.Clone(r.Body), make([]byte, 200<<10)...)})
		})}
		m, _ := newMarking(t, "tap -> a, b, c -> merge -> sink", map[string]role{"a": large, "b": large, "c": marks("c", 30)})
		m.startAll("merge")
		m.budget = NewBudget(1 << 20)
		m.startAll()
		m.finish(m.read(1, &numbers{n: 10}))
		if len(m.dead.letters) != 10 || !strings.HasPrefix(string(m.dead.letters[0].Record.Body), "record ") {
			t.Errorf("the letters are %.40q", m.dead.all())
		}
	})
}

// Two records came of one root. One is acked, and then the nodes die that know of it. The other one does not wait for it.
func TestHalfARootIsAcked(t *testing.T) {
	lines := Each(func(ctx context.Context, _ Record, e Emitter) error { return e.Emit(ctx, Out{Body: []byte("0\n1")}) })
	records := Each(func(ctx context.Context, _ Record, e Emitter) error {
		return e.EmitBatch(ctx, []Out{{Body: []byte("0")}, {Body: []byte("1")}})
	})
	for name, test := range map[string]struct {
		graph string
		f     Handler
	}{
		"Keyed lines":     {"tap -> f -> a -> order -> sink; a -> b -> log", lines},
		"behind an order": {"tap -> f -> first -> a -> order -> sink; a -> b -> log", records},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, _ := newMarking(t, test.graph, map[string]role{
					"f": {handler: test.f}, "b": {handler: slowAt(1)}, "first": {handler: pass, gather: &Gather{Order: true}},
					"log": {sink: NewSinkHandler(SinkHandlerConfig{Sink: nothing{}})},
				})
				m.startAll()
				done := m.read(1, &numbers{n: 1})
				time.Sleep(time.Second)
				m.kill("a1")
				m.kill("order1")
				m.start("order1")
				m.start("a1")
				m.finish(done)
			})
		})
	}
}

// steady is numbers at 200 a second.
type steady struct{ numbers }

func (r *steady) Next(ctx context.Context) (Out, Position, error) {
	time.Sleep(5 * time.Millisecond)
	return r.numbers.Next(ctx)
}

// A part that comes when its fork was merged without it makes no second row.
func TestMergeLatePart(t *testing.T) {
	tier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		slow := Each(func(ctx context.Context, r Record, e Emitter) error {
			if numberOf(string(r.Body)) == 5 {
				time.Sleep(5500 * time.Millisecond)
			}
			return e.Emit(ctx, Out{Body: append([]byte("late "), r.Body...)})
		})
		m, out := newFork(t, slow, Gather{Any: true, Timeout: time.Second}, "a", "b", "merge", "sink")
		_, done := m.r.source(m.tap, m.budget, &steady{numbers{n: 3000}})
		m.finish(done)
		if len(out.all) != 3000 {
			t.Errorf("%d rows of 3000 records", len(out.all))
		}
	})
}

// A part that comes to a node long after the others were acked waits for nothing.
func TestMergeSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newFork(t, pass, Gather{}, "a", "b", "merge", "sink")
		m.nodes["b1"].in.cfg.dropAcks = true
		_, done := m.r.source(m.tap, m.budget, &numbers{n: 1})
		time.Sleep(time.Second)
		m.kill("b1")
		m.kill("merge1")
		time.Sleep(10 * time.Second)
		m.start("merge1")
		m.start("b1")
		m.finish(done)
	})
}

// Two outputs of a record come again when all is done. The inner merge remembers only one, so the other one comes to the outer merge alone.
func TestOuterMergeSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		twice := Each(func(ctx context.Context, r Record, e Emitter) error {
			return errors.Join(e.Emit(ctx, r.Out), e.Emit(ctx, r.Out))
		})
		merge := role{handler: join, gather: &Gather{}}
		m := newTeam(t, "tap -> f, c; f -> a, b -> inner -> outer; c -> outer -> sink", map[string]role{
			"f": {handler: twice}, "a": {handler: pass}, "b": {handler: pass}, "c": {handler: pass}, "inner": merge, "outer": merge,
			"sink": {sink: NewSinkHandler(SinkHandlerConfig{Sink: nothing{}})},
		})
		for _, id := range []topology.NodeID{"f1", "a1", "b1", "c1", "inner1", "outer1", "sink1"} {
			m.start(id)
		}
		synctest.Wait()
		m.nodes["f1"].in.cfg.dropAcks, m.nodes["c1"].in.cfg.dropAcks = true, true
		_, done := m.r.source(m.tap, m.budget, &numbers{n: 1})
		time.Sleep(time.Second)
		inner := m.nodes["inner1"].in
		inner.mu.Lock()
		delete(inner.gather.groups, slices.Collect(maps.Keys(inner.gather.groups))[0])
		inner.mu.Unlock()
		for _, id := range []topology.NodeID{"outer1", "f1", "c1"} {
			m.kill(id)
			m.start(id)
		}
		m.finish(done)
	})
}
