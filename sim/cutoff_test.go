package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/node/tap"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// The graph changes while the others take a node for dead.

// threeVoters starts three nodes without roles, and waits until they vote.
func (l *lab) threeVoters() {
	for _, id := range []string{"n1", "n2", "n3"} {
		l.start(id)
	}
	l.until("n1", "three voters", led(3))
}

// applyWithout cuts a node off until the graph is changed, and nothing is left of the old one.
func (l *lab) applyWithout(id, graph string) api.Status {
	defer l.net.Impose(fault.Cut{}, fault.Scope{From: []string{id}, Both: true})()
	l.apply("n1", graph)
	return l.until("n1", "the end of the old graph", settled)
}

// A node is cut off with records on an edge. The others take it for dead, and end the edge. When it is back, the records go by the new
// graph, and the node holds none of them for ever.
func TestEdgeEndsWhileItsSenderIsCutOff(t *testing.T) {
	tier.In(t, tier.E2E)
	for cut, graph := range map[string]string{"t1": "tap -> b -> sink", "a1": "tap -> a -> sink"} {
		t.Run(cut, func(t *testing.T) {
			inLab(t, "tap -> a -> b -> sink", func(l *lab) {
				const n = 2000
				sink := newArrivals()
				l.threeVoters()
				l.start("a1", node.Role{Name: "a", Handler: via("a")})
				l.start("b1", node.Role{Name: "b", Handler: via("b"), Capacity: 1}) // so records wait on both edges
				l.start("s1", node.Role{Name: "sink", Sink: sink})
				l.start("t1", onePartition(n).tap("t1"))
				l.until("n1", "records", func(api.Status) bool { return sink.by("ab") > 100 })
				l.applyWithout(cut, graph)
				l.until("n1", "finished, and nothing held", func(st api.Status) bool {
					return finished(st) && !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.HeldBytes > 0 })
				})
				sink.check(t, n, true)
			})
		})
	}
}

// The same happens to a put. It ends with an error, so its caller can bring the records again.
func TestEdgeEndsWhileAPutIsCutOff(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.put = true
		l.first = l.pipeline("tap -> a -> sink")
		sink := newArrivals()
		l.threeVoters()
		l.start("a1", node.Role{Name: "a", Handler: via("a"), Capacity: 1}, node.Role{Name: "sink", Sink: sink})
		putter := l.start("p1")
		l.until("p1", "five nodes", func(api.Status) bool { return len(putter.View().Roster) == 5 })
		lines, feed := io.Pipe()
		defer feed.Close()
		put := make(chan error, 1)
		go func() {
			put <- putter.Put(l.t.Context(), &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: lines}}, func(...api.Put) error { return nil })
		}()
		fmt.Fprintln(feed, 0)
		l.until("n1", "a record", func(api.Status) bool { return sink.by("a") > 0 })
		lift := l.net.Impose(fault.Cut{}, fault.Scope{From: []string{"p1"}, Both: true})
		fmt.Fprintln(feed, 1)
		feed.Close()
		l.apply("n1", "tap -> sink")
		l.until("n1", "the end of the edge", settled)
		lift()
		l.until("n1", "the end of the put", func(api.Status) bool { return len(put) > 0 })
		if err := <-put; err == nil || !strings.Contains(err.Error(), "bring them again") {
			t.Errorf("the put ends with %v", err)
		}
	})
}

// A node hears that its role has ended, and the role is back before the node is in the roster again. The role must get new links.
func TestRoleReturnsBeforeItsNode(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		sink := newArrivals()
		l.threeVoters()
		worker := l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.until("a1", "five nodes", func(api.Status) bool { return len(worker.View().Roster) == 5 })
		st := l.applyWithout("a1", "tap -> sink")
		for end := time.Now().Add(time.Minute); worker.View().Epoch < st.Epoch && time.Now().Before(end); {
			time.Sleep(time.Millisecond) // virtual: between two looks
		}
		l.apply("n1", "tap -> a -> sink")
		l.start("t1", onePartition(100).tap("t1"))
		l.until("n1", "finished", finished)
		sink.check(t, 100, false)
	})
}

// stdinBeforeASlowRole has t1 read n lines of standard input, and returns when some are at the sink and others on their way to a.
func (l *lab) stdinBeforeASlowRole(n int) *arrivals {
	var lines bytes.Buffer
	for i := range n {
		fmt.Fprintln(&lines, i)
	}
	stdin, err := tap.Stdin(&lines, tap.Config{})
	if err != nil {
		l.t.Fatal(err)
	}
	slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		return cmp.Or(pause(ctx, 2*time.Second), e.Emit(ctx, r.Out))
	})
	sink := newArrivals()
	l.threeVoters()
	l.start("a1", node.Role{Name: "a", Handler: slow, Capacity: 1})
	l.start("s1", node.Role{Name: "sink", Sink: sink})
	l.start("t1", node.Role{Name: "tap", Tap: stdin})
	l.until("n1", "a record", func(api.Status) bool { return sink.by("") > 0 })
	return sink
}

// Standard input cannot be read again. So the tap keeps running, and the records of the old edge take the new one.
func TestEdgeEndsWhileStdinIsCutOff(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		sink := l.stdinBeforeASlowRole(100)
		l.applyWithout("t1", "tap -> sink")
		l.until("n1", "finished", finished)
		sink.check(t, 100, true) // Lines whose acks were cut off arrive by both graphs.
	})
}

// A whole role without a data directory would lose its results in a restart. They take the new edge too.
func TestEdgeEndsWhileAWholeRoleIsCutOff(t *testing.T) {
	inLab(t, "tap -> a -> b -> sink", func(l *lab) {
		a := l.wholeRole("a", "a1", time.Second) // Without windows it would wait on a real pipe, which stops virtual time.
		var taken atomic.Bool
		stuck := stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			taken.Store(true)
			return pause(ctx, time.Hour)
		})
		sink := newArrivals()
		l.threeVoters()
		l.start("a1", a)
		l.start("s1", numbers{n: 1}.role(), node.Role{Name: "b", Handler: stuck}, sink.role())
		l.until("n1", "a result in flight", func(api.Status) bool { return taken.Load() })
		lift := l.net.Impose(fault.Cut{}, fault.Scope{From: []string{"a1"}, Both: true})
		next := l.pipeline("tap -> a -> sink")
		next.Roles[0] = *l.role("a")
		l.applyTo(next, 1)
		l.until("n1", "the end of the edge", func(st api.Status) bool { return st.Pipelines[0].Version == 2 && settled(st) })
		lift()
		l.until("n1", "finished", finished)
		sink.check(t, 1, false)
	})
}

// The records of a keyed edge cannot take another edge. So the run fails: it must not finish without them.
func TestKeyedEdgeEndsWhileStdinIsCutOff(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.first = withKey(l.first, []topology.Key{{Kind: topology.KeyLine}})
		l.stdinBeforeASlowRole(100)
		l.applyWithout("t1", "tap -> sink")
		l.until("n1", "a failure", func(st api.Status) bool { return st.Pipelines[0].State == "failed" })
	})
}

// No node is cut off here. An edge is still leaving when its pipeline is removed, and its records arrive.
func TestRemoveWhileAnEdgeLeaves(t *testing.T) {
	tier.Slow(t)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		sink := l.stdinBeforeASlowRole(100)
		l.apply("n1", "tap -> sink")
		l.until("n1", "all lines read", func(st api.Status) bool { return st.Pipelines[0].RecordsIn == 100 })
		if _, err := l.nodes["n1"].Remove(l.t.Context(), api.Remove{Name: "p"}); err != nil {
			t.Fatal(err)
		}
		l.until("n1", "the end of the pipeline", func(st api.Status) bool { return len(st.Pipelines) == 0 })
		sink.check(t, 100, false)
	})
}

// The cluster changes twice while a tap's node is cut off. The node then finds its edge with another key, or another pipeline of the same
// name and version.
func TestTwoChangesAreMissed(t *testing.T) {
	tier.In(t, tier.Soak)
	line, field := topology.Key{Kind: topology.KeyLine}, topology.Key{Kind: topology.KeyField, Field: 1}
	rekey := func(keys ...topology.Key) func(*lab) {
		return func(l *lab) {
			l.apply("n1", "tap -> sink")
			st := l.until("n1", "the end of the edge", settled)
			l.applyTo(withKey(l.pipeline("tap -> a -> sink"), keys), st.Pipelines[0].Version)
		}
	}
	for name, c := range map[string]struct {
		keys   []topology.Key
		change func(*lab)
	}{
		"a key comes": {nil, rekey(line)},
		"a key goes":  {[]topology.Key{line}, rekey()},
		"another key": {[]topology.Key{line}, rekey(field)},
		"another pipeline": {nil, func(l *lab) {
			if _, err := l.nodes["n1"].Remove(l.t.Context(), api.Remove{Name: "p"}); err != nil {
				l.t.Fatal(err)
			}
			l.until("n1", "the end of the pipeline", func(st api.Status) bool { return len(st.Pipelines) == 0 })
			l.applyTo(l.pipeline("tap -> sink"), 0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, "tap -> a -> sink", func(l *lab) {
				const n = 2000
				l.first = withKey(l.first, c.keys)
				sink := newArrivals()
				l.threeVoters()
				l.start("a1", node.Role{Name: "a", Handler: via("a"), Capacity: 1})
				l.start("s1", node.Role{Name: "sink", Sink: sink})
				l.start("t1", onePartition(n).tap("t1"))
				l.until("n1", "records", func(api.Status) bool { return sink.by("a") > 100 })
				lift := l.net.Impose(fault.Cut{}, fault.Scope{From: []string{"t1"}, Both: true})
				c.change(l)
				lift()
				l.until("n1", "finished", finished)
				if len(sink.paths) != n {
					t.Errorf("%d of %d records arrived", len(sink.paths), n)
				}
			})
		})
	}
}

// withKey gives the edge from tap to a these keys: one, or none.
func withKey(p topology.Pipeline, keys []topology.Key) topology.Pipeline {
	for _, key := range keys {
		p.Keys = append(p.Keys, topology.EdgeKey{Edge: topology.Edge{From: "tap", To: "a"}, Key: key})
	}
	return p
}

// applyTo replaces a version of the pipeline.
func (l *lab) applyTo(p topology.Pipeline, version uint64) {
	if _, err := l.nodes["n1"].Apply(l.t.Context(), api.Revision{Pipeline: p, Version: version}); err != nil {
		l.t.Fatal(err)
	}
}

// No node is cut off here. A put waits, since no node serves the pipeline. So its edge may lose its key.
func TestKeyGoesDuringAPut(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.put = true
		l.first = withKey(l.pipeline("tap -> a -> sink"), []topology.Key{{Kind: topology.KeyLine}})
		l.threeVoters()
		put := make(chan error, 1)
		go func() {
			to := &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: strings.NewReader("1\n")}}
			put <- l.nodes["n1"].Put(l.t.Context(), to, func(...api.Put) error { return nil })
		}()
		l.until("n1", "a record that waits", func(st api.Status) bool { return st.Pipelines[0].RecordsIn == 1 })
		l.apply("n1", "tap -> a -> sink")
		l.until("n1", "the end of the put", func(api.Status) bool { return len(put) > 0 })
		if err := <-put; err == nil || !strings.Contains(err.Error(), "bring them again") {
			t.Errorf("the put ends with %v", err)
		}
	})
}
