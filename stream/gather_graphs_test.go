package stream

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/topology"
)

// Graphs in which the roles that gather are not in one row: they share forks, and have sinks beside them.

// writes is a sink role; gather may be nil.
func writes(s Sink, gather *Gather) role {
	return role{sink: NewSinkHandler(SinkHandlerConfig{Sink: s}), gather: gather}
}

// gives is a role that gives these outputs for each record.
func gives(outs ...Out) role {
	return role{handler: Each(func(ctx context.Context, _ Record, e Emitter) error { return e.EmitBatch(ctx, outs) })}
}

// One record goes to two sinks. What becomes of it on its way to one must not change the rows of the other.
func TestTwoSinks(t *testing.T) {
	tier.In(t, tier.E2E)
	const (
		sharedFork = "tap -> x -> f -> a, b -> merge -> order -> sink; b -> c; a, c -> inner -> log"
		nested     = "tap -> g, c; g -> a, b -> inner; inner, c -> merge -> sink; inner -> log"
	)
	two, twoPorts := gives(Out{Body: []byte("0")}, Out{Body: []byte("1")}), gives(Out{Body: []byte("0a")}, Out{Body: []byte("0s"), Port: "side"})
	timesOut := func(after time.Duration) role { return role{handler: join, gather: &Gather{Any: true, Timeout: after}} }
	for _, test := range []struct {
		what, graph string
		roles       map[string]role
		restarts    string // nodes, while the log is paused
		sink, log   string
	}{
		{"an order is done with both outputs of the fork", sharedFork, map[string]role{"f": two, "c": {handler: slowAt(1)}}, "",
			"0a,0b 1a,1b", "0a,0b 1a,1b"},
		{"an order is done with both outputs before the fork", sharedFork, map[string]role{"x": two, "c": {handler: slowAt(1)}}, "",
			"0a,0b 1a,1b", "0a,0b 1a,1b"},
		{"the outer merge is done, and the inner one restarts", nested, map[string]role{}, "inner1", "0a,0b,0c", "0a,0b"},
		{"the outer merge times out", nested, map[string]role{"b": marks("b", 20), "merge": timesOut(5 * time.Second)}, "", "0c", "0a,0b"},
		{"a part of a merged fork comes again", "tap -> a, b -> merge -> sink; a -> log", map[string]role{"merge": timesOut(time.Second / 2)}, "a1",
			"0a,0b", "0a"},
		{"only the inner merge remembers the fork", "tap -> f -> g, c; g -> a, b -> inner; inner, c -> merge -> sink; f -> log",
			map[string]role{"merge": timesOut(time.Second), "inner": timesOut(time.Second)}, "f1 merge1", "0a,0b,0c", "0"},
		{"a branch has a port for each merge", "tap -> a, b -> merge -> sink; a.side -> inner; b -> inner -> log", map[string]role{"a": twoPorts}, "",
			"0a,0b", "0s,0b"},
		{"a branch forks at another port", "tap -> a, b -> merge -> sink; a.side -> c, x -> inner -> log", map[string]role{"a": twoPorts}, "",
			"0a,0b", "0c,0x"},
		{"a branch forks at both ports", "tap -> a, b; a -> f, g -> join; join, b -> merge -> sink; a.side -> c, x -> inner -> log",
			map[string]role{"a": twoPorts, "join": {handler: join, gather: &Gather{}}}, "", "0,0,0b", "0c,0x"},
	} {
		t.Run(test.what, func(t *testing.T) {
			for range 20 { // the parts come in any order
				synctest.Test(t, func(t *testing.T) {
					log := &rows{}
					test.roles["log"] = writes(log, nil)
					m, out := newMarking(t, test.graph, test.roles)
					m.startAll()
					m.nodes["log1"].in.Pause(test.restarts != "")
					done := m.read(1, &numbers{n: 1})
					if test.restarts != "" {
						time.Sleep(500 * time.Millisecond) // virtual: the sink has its row, and no sender has looked yet
						for id := range strings.FieldsSeq(test.restarts) {
							m.kill(topology.NodeID(id))
						}
						time.Sleep(5 * time.Second) // virtual: the tombstones are sent meanwhile
						for id := range strings.FieldsSeq(test.restarts) {
							m.start(topology.NodeID(id))
						}
						m.nodes["log1"].in.Pause(false)
					}
					m.finish(done)
					if strings.Join(out.all, " ") != test.sink || strings.Join(log.all, " ") != test.log || len(m.dead.letters) > 0 {
						t.Errorf("sink %q, want %q; log %q, want %q; letters %q", out.all, test.sink, log.all, test.log, m.dead.all())
					}
				})
			}
		})
	}
}

// A handler warns only at its first attempt. Its other outputs must have the same IDs at the second one, so that the sink drops them.
func TestStderrChangesNoID(t *testing.T) {
	warning, row := Out{Body: []byte("warning"), Port: PortErr}, Out{Body: []byte("row")}
	for _, gather := range []*Gather{nil, {Order: true}} {
		synctest.Test(t, func(t *testing.T) {
			var warned atomic.Bool
			warnsOnce := Each(func(ctx context.Context, _ Record, e Emitter) error {
				if warned.Swap(true) {
					return e.EmitBatch(ctx, []Out{row, row})
				}
				return errors.Join(e.Offer(warning), e.EmitBatch(ctx, []Out{row, warning, row}), e.Emit(ctx, warning))
			})
			out, log := &rows{}, &rows{}
			m := newTeam(t, "tap -> f -> a -> sink; a.err -> log; f -> paused", map[string]role{
				"f": {handler: pass}, "a": {handler: warnsOnce}, "sink": writes(out, gather), "log": writes(log, nil), "paused": writes(nothing{}, nil),
			})
			m.startAll()
			m.nodes["paused1"].in.Pause(true)
			synctest.Wait()
			done := m.read(1, &numbers{n: 1})
			time.Sleep(5 * time.Second) // virtual: the first attempt reaches the sinks
			m.kill("f1")
			m.start("f1")
			m.nodes["paused1"].in.Pause(false)
			m.finish(done)
			if len(out.all) != 2 || len(log.all) != 3 {
				t.Errorf("with order %v: rows %q, log %q", gather != nil, out.all, log.all)
			}
		})
	}
}

// A handler only warns, for three times its deadline. That is progress.
func TestStderrIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		warns := Each(func(ctx context.Context, _ Record, e Emitter) (err error) {
			for i := 0; i < 30 && err == nil; i++ {
				time.Sleep(101 * time.Millisecond) // virtual: its work
				err = e.Emit(ctx, Out{Port: PortErr})
			}
			return cmp.Or(err, ctx.Err())
		})
		m, _ := newMarking(t, "tap -> a -> sink; a.err -> log", map[string]role{"a": {handler: warns, deadline: time.Second}, "log": writes(nothing{}, nil)})
		m.startAll()
		m.finish(m.read(1, &numbers{n: 1}))
		if len(m.dead.letters) > 0 {
			t.Errorf("letters %q", m.dead.all())
		}
	})
}

var graphs = flag.Uint64("graphs", 150, "how many graphs TestAnyGraph draws")

// TestAnyGraph draws from all graphs that are valid. With delays, pauses and deaths, each sink must get the rows that it gets without.
func TestAnyGraph(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	for seed := range seeds(*graphs) {
		t.Run(fmt.Sprint([]string{"Keyed", "", ""}[seed%3], seed), func(t *testing.T) {
			d := &dice{Rand: rand.New(rand.NewPCG(seed, 0))}
			graph := drawGraph(d)
			t.Log(graph)
			var calm, wild map[string]*rows
			synctest.Test(t, func(t *testing.T) { calm = runGraph(t, graph, nil) })
			synctest.Test(t, func(t *testing.T) { wild = runGraph(t, graph, d) })
			for name, got := range wild {
				if want := calm[name].all; !slices.Equal(got.all, want) {
					t.Errorf("%s has\n%q, want\n%q", name, got.all, want)
				}
			}
		})
	}
}

// TestFickleHandlers has the workers of such graphs give their outputs in another order at each attempt. Rows may then come twice. But no
// row may be lost, and none may be made of two attempts.
func TestFickleHandlers(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	for seed := range seeds(*graphs) {
		t.Run(fmt.Sprint([]string{"Keyed", "", ""}[seed%3], seed), func(t *testing.T) {
			d := &dice{Rand: rand.New(rand.NewPCG(seed, 1)), fickle: true}
			graph := drawGraph(d)
			t.Log(graph)
			var calm, wild map[string]*rows
			synctest.Test(t, func(t *testing.T) { calm = runGraph(t, graph, nil) })
			synctest.Test(t, func(t *testing.T) { wild = runGraph(t, graph, d) })
			for name, got := range wild {
				if got, want := wordsOf(got.all), wordsOf(calm[name].all); !slices.Equal(got, want) {
					t.Errorf("%s has\n%q, want\n%q", name, got, want)
				}
			}
		})
	}
}

// wordsOf returns the different rows, each with its words sorted.
func wordsOf(rows []string) (sorted []string) {
	for _, row := range rows {
		words := slices.Sorted(strings.FieldsSeq(strings.ReplaceAll(row, ",", " ")))
		sorted = append(sorted, strings.Join(words, " "))
	}
	slices.Sort(sorted)
	return slices.Compact(sorted)
}

// drawGraph draws a valid graph with a merge. The name of a role says what it does: see rolesOf.
func drawGraph(d *dice) string {
	for {
		names, sends := []string{"tap"}, make(map[string]bool)
		var edges []string
		for i := range 4 + d.IntN(6) {
			kind, inputs := []string{"work", "work", "work", "merge", "merge", "order"}[d.IntN(6)], 1
			if kind == "merge" || d.IntN(6) == 0 {
				inputs = 2
			}
			name := fmt.Sprintf("%s-%c", kind, 'a'+i)
			for _, back := range d.Perm(min(len(names), 4))[:min(inputs, len(names))] {
				from := names[len(names)-1-back]
				if strings.HasPrefix(from, "work") && sends[from] && d.IntN(4) == 0 {
					from += ".side"
				}
				sends[from], edges = true, append(edges, from+" -> "+name)
			}
			names = append(names, name)
		}
		for _, name := range names {
			if !sends[name] || d.IntN(3) == 0 {
				edges = append(edges, name+" -> "+[]string{"sink-", "ordered-"}[d.IntN(2)]+name)
			}
		}
		graph := strings.Join(edges, "; ")
		roles, _ := rolesOf(graph, nil)
		if _, err := pipelineOf(graph, roles); err == nil && strings.Contains(graph, "> merge") {
			return graph
		}
	}
}

// rolesOf makes the roles of a drawn graph. With dice, workers take their time.
func rolesOf(graph string, d *dice) (roles map[string]role, sinks map[string]*rows) {
	roles, sinks = make(map[string]role), make(map[string]*rows)
	g, _ := topology.Parse(graph)
	for _, name := range g.Roles() {
		switch kind, _, _ := strings.Cut(name, "-"); kind {
		case "sink", "ordered":
			sinks[name] = &rows{}
			var s Sink = sinks[name]
			if d != nil && d.buffered {
				s = &holding{Sink: s, every: never}
			}
			roles[name] = writes(s, map[string]*Gather{"ordered": {Order: true}}[kind])
		case "merge":
			roles[name] = role{handler: join, gather: &Gather{Any: name[len(name)-1]%2 == 0}}
		case "order":
			roles[name] = role{handler: pass, gather: &Gather{Order: true}}
		case "work":
			roles[name] = role{handler: noneToTwo(name, strings.Contains(graph, name+".side"), d)}
		}
	}
	return roles, sinks
}

// noneToTwo gives up to two outputs of a record, and perhaps one at the port side. They are the same at each attempt.
func noneToTwo(name string, side bool, d *dice) Handler {
	return Each(func(ctx context.Context, r Record, e Emitter) error {
		if d != nil && d.roll(6) == 0 {
			time.Sleep(time.Duration(d.roll(6000)) * time.Millisecond) // virtual: tombstones may overtake the record
		}
		mark := name[len(name)-1]
		var outs []Out
		for i := range []int{1, 2, 1, 0, 1, 2, 1}[(r.ID.Seq+uint64(mark))%7] {
			outs = append(outs, Out{Body: fmt.Appendf(nil, "%s %c%d", r.Body, mark, i)})
		}
		if side && r.ID.Seq%3 > 0 {
			outs = append(outs, Out{Body: fmt.Appendf(nil, "%s %c.", r.Body, mark), Port: "side"})
		}
		if d != nil && d.fickle && d.roll(2) == 0 {
			slices.Reverse(outs)
		}
		return e.EmitBatch(ctx, outs)
	})
}

// runGraph sends ten records through a drawn graph, and returns the rows of its sinks. With dice, nodes die and pause meanwhile.
func runGraph(t *testing.T, graph string, d *dice) map[string]*rows {
	roles, sinks := rolesOf(graph, d)
	m := newTeam(t, graph, roles)
	m.attempts = 100 // more than there are deaths: the quarantine must not blame a record by chance
	ids := slices.DeleteFunc(m.twoEach(), func(id topology.NodeID) bool { return sinks[strings.TrimSuffix(string(id), "2")] != nil })
	for _, id := range ids {
		m.start(id)
	}
	mortal := slices.DeleteFunc(slices.Clone(ids), func(id topology.NodeID) bool { return m.nodes[id].out == nil })
	done := m.read(1, &numbers{n: 10})
	for i := 0; d != nil && i < 12; i++ {
		m.nodes[ids[d.roll(len(ids))]].in.Pause(true)
		for _, id := range ids {
			if d.roll(3) == 0 {
				m.nodes[id].in.Pause(!slices.Contains(mortal, id) && d.roll(3) > 0)
			}
		}
		time.Sleep(time.Duration(d.roll(5000)) * time.Millisecond) // virtual: the deaths come at any moment
		m.restart(mortal, 1, d)
	}
	for _, w := range m.nodes {
		w.in.Pause(false)
	}
	synctest.Wait()
	for end := time.Now().Add(10 * time.Minute); time.Now().Before(end) && (len(done) == 0 || m.budget.Held() > 0); {
		time.Sleep(time.Second) // between two looks
		synctest.Wait()
	}
	if held := m.budget.Held(); held > 0 {
		t.Errorf("%d bytes are held in the end", held)
	}
	m.finish(done)
	t.Logf("letters: %q", m.dead.all())
	for name, out := range sinks {
		if roles[name].gather == nil {
			slices.Sort(out.all)
		}
	}
	return sinks
}
