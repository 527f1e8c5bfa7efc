package receive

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
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// These tests use graphs in which the assembling roles do not form a chain: they share forks, and have sinks next to
// them.

// sinkRole returns a role that writes to s. gather may be nil.
func sinkRole(s stream.Sink, gather *datapath.Assembly) testRole {
	return testRole{sink: sinkhandler.New(sinkhandler.Config{Sink: s}), gather: gather}
}

// emittingRole returns a role that emits the given outputs for each record.
func emittingRole(outs ...stream.Out) testRole {
	return testRole{handler: stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error { return e.EmitBatch(ctx, outs) })}
}

// One record goes to two sinks. What happens on its route to one sink must not change the rows of the other.
func TestTwoSinksAreIndependent(t *testing.T) {
	tier.In(t, tier.E2E)
	const (
		sharedFork = "tap -> x -> f -> a, b -> merge -> order -> sink; b -> c; a, c -> inner -> log"
		nested     = "tap -> g, c; g -> a, b -> inner; inner, c -> merge -> sink; inner -> log"
	)
	two, twoPorts := emittingRole(stream.Out{Body: []byte("0")}, stream.Out{Body: []byte("1")}), emittingRole(stream.Out{Body: []byte("0a")}, stream.Out{Body: []byte("0s"), Port: "side"})
	timesOut := func(after time.Duration) testRole {
		return testRole{handler: joinWithCommas, gather: &datapath.Assembly{Any: true, Timeout: after}}
	}
	for _, test := range []struct {
		what, graph string
		roles       map[string]testRole
		restarts    string // nodes to restart while the role "log" is paused
		sink, log   string
	}{
		{"an order is done with both outputs of the fork", sharedFork, map[string]testRole{"f": two, "c": {handler: slowAt(1)}}, "",
			"0a,0b 1a,1b", "0a,0b 1a,1b"},
		{"an order is done with both outputs before the fork", sharedFork, map[string]testRole{"x": two, "c": {handler: slowAt(1)}}, "",
			"0a,0b 1a,1b", "0a,0b 1a,1b"},
		{"the outer merge is done, and the inner one restarts", nested, map[string]testRole{}, "inner1", "0a,0b,0c", "0a,0b"},
		{"the outer merge times out", nested, map[string]testRole{"b": taggingRole("b", 20), "merge": timesOut(5 * time.Second)}, "", "0c", "0a,0b"},
		{"a part of a merged fork comes again", "tap -> a, b -> merge -> sink; a -> log", map[string]testRole{"merge": timesOut(time.Second / 2)}, "a1",
			"0a,0b", "0a"},
		{"only the inner merge remembers the fork", "tap -> f -> g, c; g -> a, b -> inner; inner, c -> merge -> sink; f -> log",
			map[string]testRole{"merge": timesOut(time.Second), "inner": timesOut(time.Second)}, "f1 merge1", "0a,0b,0c", "0"},
		{"a branch has a port for each merge", "tap -> a, b -> merge -> sink; a.side -> inner; b -> inner -> log", map[string]testRole{"a": twoPorts}, "",
			"0a,0b", "0s,0b"},
		{"a branch forks at another port", "tap -> a, b -> merge -> sink; a.side -> c, x -> inner -> log", map[string]testRole{"a": twoPorts}, "",
			"0a,0b", "0c,0x"},
		{"a branch forks at both ports", "tap -> a, b; a -> f, g -> join; join, b -> merge -> sink; a.side -> c, x -> inner -> log",
			map[string]testRole{"a": twoPorts, "join": {handler: joinWithCommas, gather: &datapath.Assembly{}}}, "", "0,0,0b", "0c,0x"},
	} {
		t.Run(test.what, func(t *testing.T) {
			for range 20 { // the parts arrive in any order
				synctest.Test(t, func(t *testing.T) {
					log := &rowSink{}
					test.roles["log"] = sinkRole(log, nil)
					cl, out := newTaggingCluster(t, test.graph, test.roles)
					cl.startAll()
					cl.nodes["log1"].in.Pause(test.restarts != "")
					done := cl.startSource(1, &numberedReader{n: 1})
					if test.restarts != "" {
						time.Sleep(500 * time.Millisecond) // virtual time: the sink has its row, and no sender has scanned yet
						for id := range strings.FieldsSeq(test.restarts) {
							cl.kill(topology.NodeID(id))
						}
						time.Sleep(5 * time.Second) // virtual time: lets the done tombstones be sent
						for id := range strings.FieldsSeq(test.restarts) {
							cl.start(topology.NodeID(id))
						}
						cl.nodes["log1"].in.Pause(false)
					}
					cl.waitForSource(done)
					if strings.Join(out.all, " ") != test.sink || strings.Join(log.all, " ") != test.log || len(cl.dead.stored) > 0 {
						t.Errorf("sink %q, want %q; log %q, want %q; letters %q", out.all, test.sink, log.all, test.log, cl.dead.all())
					}
				})
			}
		})
	}
}

// A handler writes to stderr only on its first attempt. Its other outputs must have the same IDs on the second attempt,
// so that the sink drops them.
func TestStderrChangesNoID(t *testing.T) {
	warning, row := stream.Out{Body: []byte("warning"), Port: stream.PortErr}, stream.Out{Body: []byte("row")}
	for _, gather := range []*datapath.Assembly{nil, {Order: true}} {
		synctest.Test(t, func(t *testing.T) {
			var warned atomic.Bool
			warnsOnce := stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) error {
				if warned.Swap(true) {
					return e.EmitBatch(ctx, []stream.Out{row, row})
				}
				return errors.Join(e.Offer(warning), e.EmitBatch(ctx, []stream.Out{row, warning, row}), e.Emit(ctx, warning))
			})
			out, log := &rowSink{}, &rowSink{}
			cl := newTestCluster(t, "tap -> f -> a -> sink; a.err -> log; f -> paused", map[string]testRole{
				"f": {handler: passThrough}, "a": {handler: warnsOnce}, "sink": sinkRole(out, gather), "log": sinkRole(log, nil), "paused": sinkRole(discardSink{}, nil),
			})
			cl.startAll()
			cl.nodes["paused1"].in.Pause(true)
			synctest.Wait()
			done := cl.startSource(1, &numberedReader{n: 1})
			time.Sleep(5 * time.Second) // virtual time: the first attempt reaches the sinks
			cl.kill("f1")
			cl.start("f1")
			cl.nodes["paused1"].in.Pause(false)
			cl.waitForSource(done)
			if len(out.all) != 2 || len(log.all) != 3 {
				t.Errorf("with order %v: rows %q, log %q", gather != nil, out.all, log.all)
			}
		})
	}
}

// A handler only writes to stderr, for three times its deadline. That counts as progress.
func TestStderrIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		warns := stream.Each(func(ctx context.Context, _ stream.Record, e stream.Emitter) (err error) {
			for i := 0; i < 30 && err == nil; i++ {
				time.Sleep(101 * time.Millisecond) // virtual time: the handler's work
				err = e.Emit(ctx, stream.Out{Port: stream.PortErr})
			}
			return cmp.Or(err, ctx.Err())
		})
		cl, _ := newTaggingCluster(t, "tap -> a -> sink; a.err -> log", map[string]testRole{"a": {handler: warns, deadline: time.Second}, "log": sinkRole(discardSink{}, nil)})
		cl.startAll()
		cl.waitForSource(cl.startSource(1, &numberedReader{n: 1}))
		if len(cl.dead.stored) > 0 {
			t.Errorf("letters %q", cl.dead.all())
		}
	})
}

var graphs = flag.Uint64("graphs", 150, "how many graphs TestAnyGraph draws")

// TestAnyGraph samples from all valid graphs. With delays, pauses and crashes, each sink must get the same rows as
// without them.
func TestAnyGraph(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	for seed := range seedCount(*graphs) {
		t.Run(fmt.Sprint([]string{"Keyed", "", ""}[seed%3], seed), func(t *testing.T) {
			d := &lockedRand{Rand: rand.New(rand.NewPCG(seed, 0))}
			graph := randomGraph(d)
			t.Log(graph)
			var calm, wild map[string]*rowSink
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

// TestNondeterministicOutputOrder makes the workers of random graphs emit their outputs in a different order on each
// attempt. Rows may then be duplicated, but none may be lost, and none may mix two attempts.
func TestNondeterministicOutputOrder(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	for seed := range seedCount(*graphs) {
		t.Run(fmt.Sprint([]string{"Keyed", "", ""}[seed%3], seed), func(t *testing.T) {
			d := &lockedRand{Rand: rand.New(rand.NewPCG(seed, 1)), shuffleOutputs: true}
			graph := randomGraph(d)
			t.Log(graph)
			var calm, wild map[string]*rowSink
			synctest.Test(t, func(t *testing.T) { calm = runGraph(t, graph, nil) })
			synctest.Test(t, func(t *testing.T) { wild = runGraph(t, graph, d) })
			for name, got := range wild {
				if got, want := normalizeRows(got.all), normalizeRows(calm[name].all); !slices.Equal(got, want) {
					t.Errorf("%s has\n%q, want\n%q", name, got, want)
				}
			}
		})
	}
}

// normalizeRows returns the distinct rows, each with its words sorted.
func normalizeRows(rows []string) (sorted []string) {
	for _, row := range rows {
		words := slices.Sorted(strings.FieldsSeq(strings.ReplaceAll(row, ",", " ")))
		sorted = append(sorted, strings.Join(words, " "))
	}
	slices.Sort(sorted)
	return slices.Compact(sorted)
}

// randomGraph generates a valid graph with a merge. The name of each role determines its behavior; see rolesOf.
func randomGraph(d *lockedRand) string {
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

// rolesOf creates the roles of a random graph. If d is not nil, workers have random delays.
func rolesOf(graph string, d *lockedRand) (roles map[string]testRole, sinks map[string]*rowSink) {
	roles, sinks = make(map[string]testRole), make(map[string]*rowSink)
	g, _ := topology.Parse(graph)
	for _, name := range g.Roles() {
		switch kind, _, _ := strings.Cut(name, "-"); kind {
		case "sink", "ordered":
			sinks[name] = &rowSink{}
			var s stream.Sink = sinks[name]
			if d != nil && d.buffered {
				s = &countingBufferedSink{Sink: s, interval: neverDue}
			}
			roles[name] = sinkRole(s, map[string]*datapath.Assembly{"ordered": {Order: true}}[kind])
		case "merge":
			roles[name] = testRole{handler: joinWithCommas, gather: &datapath.Assembly{Any: name[len(name)-1]%2 == 0}}
		case "order":
			roles[name] = testRole{handler: passThrough, gather: &datapath.Assembly{Order: true}}
		case "work":
			roles[name] = testRole{handler: emitUpToTwo(name, strings.Contains(graph, name+".side"), d)}
		}
	}
	return roles, sinks
}

// emitUpToTwo returns a handler that emits up to two outputs per record, and possibly one at the port "side". They are
// the same on each attempt.
func emitUpToTwo(name string, side bool, d *lockedRand) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if d != nil && d.next(6) == 0 {
			time.Sleep(time.Duration(d.next(6000)) * time.Millisecond) // virtual time: tombstones may overtake the record
		}
		mark := name[len(name)-1]
		var outs []stream.Out
		for i := range []int{1, 2, 1, 0, 1, 2, 1}[(r.ID.Seq+uint64(mark))%7] {
			outs = append(outs, stream.Out{Body: fmt.Appendf(nil, "%s %c%d", r.Body, mark, i)})
		}
		if side && r.ID.Seq%3 > 0 {
			outs = append(outs, stream.Out{Body: fmt.Appendf(nil, "%s %c.", r.Body, mark), Port: "side"})
		}
		if d != nil && d.shuffleOutputs && d.next(2) == 0 {
			slices.Reverse(outs)
		}
		return e.EmitBatch(ctx, outs)
	})
}

// runGraph sends ten records through a random graph, and returns the rows of its sinks. If d is not nil, nodes crash
// and pause in the meantime.
func runGraph(t *testing.T, graph string, d *lockedRand) map[string]*rowSink {
	roles, sinks := rolesOf(graph, d)
	cl := newTestCluster(t, graph, roles)
	cl.attempts = 100 // more than the number of crashes, so that no record is declared poison by chance
	ids := slices.DeleteFunc(cl.twoNodesPerRole(), func(id topology.NodeID) bool { return sinks[strings.TrimSuffix(string(id), "2")] != nil })
	for _, id := range ids {
		cl.start(id)
	}
	mortal := slices.DeleteFunc(slices.Clone(ids), func(id topology.NodeID) bool { return cl.nodes[id].out == nil })
	done := cl.startSource(1, &numberedReader{n: 10})
	for i := 0; d != nil && i < 12; i++ {
		cl.nodes[ids[d.next(len(ids))]].in.Pause(true)
		for _, id := range ids {
			if d.next(3) == 0 {
				cl.nodes[id].in.Pause(!slices.Contains(mortal, id) && d.next(3) > 0)
			}
		}
		time.Sleep(time.Duration(d.next(5000)) * time.Millisecond) // virtual time: crash at an arbitrary moment
		cl.restartRandomly(mortal, 1, d)
	}
	for _, w := range cl.nodes {
		w.in.Pause(false)
	}
	synctest.Wait()
	for end := time.Now().Add(10 * time.Minute); time.Now().Before(end) && (len(done) == 0 || cl.budget.Held() > 0); {
		time.Sleep(time.Second) // polling interval
		synctest.Wait()
	}
	if held := cl.budget.Held(); held > 0 {
		t.Errorf("%d bytes are held in the end", held)
	}
	cl.waitForSource(done)
	t.Logf("letters: %q", cl.dead.all())
	for name, out := range sinks {
		if roles[name].gather == nil {
			slices.Sort(out.all)
		}
	}
	return sinks
}
