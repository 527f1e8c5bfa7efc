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

	"weir/internal/connector/text"
	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// These tests change the graph while one node is cut off by a network partition, and the others consider it dead.

// startThreeVoters starts three nodes without roles, and waits until they are the voters.
func (tc *testCluster) startThreeVoters() {
	for _, id := range []string{"n1", "n2", "n3"} {
		tc.start(id)
	}
	tc.waitFor("n1", "three voters", hasVoters(3))
}

// applyWhileCutOff cuts node id off from the network until the graph has been changed and nothing is left of the old
// one.
func (tc *testCluster) applyWhileCutOff(id, graph string) api.Status {
	defer tc.net.Impose(fault.Cut{}, fault.Scope{From: []string{id}, Both: true})()
	tc.apply("n1", graph)
	return tc.waitFor("n1", "the end of the old graph", isChangeComplete)
}

// A node is cut off while it holds records for an edge. The others declare it dead, and remove the edge. When the node
// is back, the records follow the new graph, and it holds none of them forever.
func TestEdgeEndsWhileItsSenderIsCutOff(t *testing.T) {
	tier.In(t, tier.E2E)
	for cut, graph := range map[string]string{"t1": "tap -> b -> sink", "a1": "tap -> a -> sink"} {
		t.Run(cut, func(t *testing.T) {
			withCluster(t, "tap -> a -> b -> sink", func(tc *testCluster) {
				const n = 2000
				sink := newCountingSink()
				tc.startThreeVoters()
				tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
				tc.start("b1", node.Role{Name: "b", Handler: appendName("b"), Capacity: 1}) // slow, so that records wait on both edges
				tc.start("s1", node.Role{Name: "sink", Sink: sink})
				tc.start("t1", onePartition(n).tap("t1"))
				tc.waitFor("n1", "records", func(api.Status) bool { return sink.countVia("ab") > 100 })
				tc.applyWhileCutOff(cut, graph)
				tc.waitFor("n1", "finished, and nothing held", func(st api.Status) bool {
					return isFinished(st) && !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.HeldBytes > 0 })
				})
				sink.checkAllArrived(t, n, true)
			})
		})
	}
}

// An edge is removed while the node that serves a "weir put" is cut off. The put fails, so that its caller can send the
// records again.
func TestEdgeEndsWhileAPutIsCutOff(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.tapIsPut = true
		tc.initial = tc.newPipeline("tap -> a -> sink")
		sink := newCountingSink()
		tc.startThreeVoters()
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a"), Capacity: 1}, node.Role{Name: "sink", Sink: sink})
		putter := tc.start("p1")
		tc.waitFor("p1", "five nodes", func(api.Status) bool { return len(putter.View().Roster) == 5 })
		lines, feed := io.Pipe()
		defer feed.Close()
		put := make(chan error, 1)
		go func() {
			put <- putter.Put(tc.t.Context(), &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: lines}}, func(...api.Put) error { return nil })
		}()
		fmt.Fprintln(feed, 0)
		tc.waitFor("n1", "a record", func(api.Status) bool { return sink.countVia("a") > 0 })
		lift := tc.net.Impose(fault.Cut{}, fault.Scope{From: []string{"p1"}, Both: true})
		fmt.Fprintln(feed, 1)
		feed.Close()
		tc.apply("n1", "tap -> sink")
		tc.waitFor("n1", "the end of the edge", isChangeComplete)
		lift()
		tc.waitFor("n1", "the end of the put", func(api.Status) bool { return len(put) > 0 })
		if err := <-put; err == nil || !strings.Contains(err.Error(), "send them again") {
			t.Errorf("the put ends with %v", err)
		}
	})
}

// A node learns that its role was removed, and the role is restored before the node is back in the roster. The role
// must get new links.
func TestRoleReturnsBeforeItsNode(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		sink := newCountingSink()
		tc.startThreeVoters()
		worker := tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.waitFor("a1", "five nodes", func(api.Status) bool { return len(worker.View().Roster) == 5 })
		st := tc.applyWhileCutOff("a1", "tap -> sink")
		for end := time.Now().Add(time.Minute); worker.View().Epoch < st.Epoch && time.Now().Before(end); {
			time.Sleep(time.Millisecond) // the polling interval, in virtual time
		}
		tc.apply("n1", "tap -> a -> sink")
		tc.start("t1", onePartition(100).tap("t1"))
		tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, 100, false)
	})
}

// startSlowStdinPipeline starts a pipeline in which t1 reads n lines from standard input and role a is slow. It returns
// when some lines have reached the sink, and others are still on their way to a.
func (tc *testCluster) startSlowStdinPipeline(n int) *countingSink {
	var lines bytes.Buffer
	for i := range n {
		fmt.Fprintln(&lines, i)
	}
	stdin, err := text.Stdin(&lines, text.Config{})
	if err != nil {
		tc.t.Fatal(err)
	}
	slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		return cmp.Or(sleepCtx(ctx, 2*time.Second), e.Emit(ctx, r.Out))
	})
	sink := newCountingSink()
	tc.startThreeVoters()
	tc.start("a1", node.Role{Name: "a", Handler: slow, Capacity: 1})
	tc.start("s1", node.Role{Name: "sink", Sink: sink})
	tc.start("t1", node.Role{Name: "tap", Tap: stdin})
	tc.waitFor("n1", "a record", func(api.Status) bool { return sink.countVia("") > 0 })
	return sink
}

// Standard input cannot be read again. The tap therefore keeps running, and the records of the removed edge take the
// new one.
func TestEdgeEndsWhileStdinIsCutOff(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		sink := tc.startSlowStdinPipeline(100)
		tc.applyWhileCutOff("t1", "tap -> sink")
		tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, 100, true) // Lines whose acks were lost arrive by both graphs.
	})
}

// A whole-input role without a data directory would lose its results if it were restarted. Like lines from standard
// input, they take the new edge instead.
func TestEdgeEndsWhileAWholeRoleIsCutOff(t *testing.T) {
	withCluster(t, "tap -> a -> b -> sink", func(tc *testCluster) {
		a := tc.wholeInputRole("a", "a1", time.Second) // Without a period it would block on a real pipe, which stops virtual time.
		var taken atomic.Bool
		stuck := stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			taken.Store(true)
			return sleepCtx(ctx, time.Hour)
		})
		sink := newCountingSink()
		tc.startThreeVoters()
		tc.start("a1", a)
		tc.start("s1", numberTap{n: 1}.role(), node.Role{Name: "b", Handler: stuck}, sink.role())
		tc.waitFor("n1", "a result in flight", func(api.Status) bool { return taken.Load() })
		lift := tc.net.Impose(fault.Cut{}, fault.Scope{From: []string{"a1"}, Both: true})
		next := tc.newPipeline("tap -> a -> sink")
		next.Roles[0] = *tc.role("a")
		tc.applyToVersion(next, 1)
		tc.waitFor("n1", "the end of the edge", func(st api.Status) bool { return st.Pipelines[0].Version == 2 && isChangeComplete(st) })
		lift()
		tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, 1, false)
	})
}

// The records of a keyed edge cannot move to another edge. The run must fail instead of finishing without them.
func TestKeyedEdgeEndsWhileStdinIsCutOff(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.initial = withKey(tc.initial, []topology.Key{{Kind: topology.KeyLine}})
		tc.startSlowStdinPipeline(100)
		tc.applyWhileCutOff("t1", "tap -> sink")
		tc.waitFor("n1", "a failure", func(st api.Status) bool { return st.Pipelines[0].State == "failed" })
	})
}

// A pipeline is removed while an edge of its previous version is still draining. The records of that edge must arrive.
// No node is cut off in this test.
func TestRemovePipelineWhileEdgeDrains(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		sink := tc.startSlowStdinPipeline(100)
		tc.apply("n1", "tap -> sink")
		tc.waitFor("n1", "all lines read", func(st api.Status) bool { return st.Pipelines[0].RecordsIn == 100 })
		if _, err := tc.nodes["n1"].Remove(tc.t.Context(), api.Remove{Name: "p"}); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("n1", "the end of the pipeline", func(st api.Status) bool { return len(st.Pipelines) == 0 })
		sink.checkAllArrived(t, 100, false)
	})
}

// The pipeline changes twice while a tap's node is cut off. The node then finds that its edge has a different key, or
// that a different pipeline has the same name and version.
func TestCutOffNodeMissesTwoChanges(t *testing.T) {
	tier.In(t, tier.Soak)
	line, field := topology.Key{Kind: topology.KeyLine}, topology.Key{Kind: topology.KeyField, Field: 1}
	rekey := func(keys ...topology.Key) func(*testCluster) {
		return func(tc *testCluster) {
			tc.apply("n1", "tap -> sink")
			st := tc.waitFor("n1", "the end of the edge", isChangeComplete)
			tc.applyToVersion(withKey(tc.newPipeline("tap -> a -> sink"), keys), st.Pipelines[0].Version)
		}
	}
	for name, c := range map[string]struct {
		keys   []topology.Key
		change func(*testCluster)
	}{
		"a key comes": {nil, rekey(line)},
		"a key goes":  {[]topology.Key{line}, rekey()},
		"another key": {[]topology.Key{line}, rekey(field)},
		"another pipeline": {nil, func(tc *testCluster) {
			if _, err := tc.nodes["n1"].Remove(tc.t.Context(), api.Remove{Name: "p"}); err != nil {
				tc.t.Fatal(err)
			}
			tc.waitFor("n1", "the end of the pipeline", func(st api.Status) bool { return len(st.Pipelines) == 0 })
			tc.applyToVersion(tc.newPipeline("tap -> sink"), 0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
				const n = 2000
				tc.initial = withKey(tc.initial, c.keys)
				sink := newCountingSink()
				tc.startThreeVoters()
				tc.start("a1", node.Role{Name: "a", Handler: appendName("a"), Capacity: 1})
				tc.start("s1", node.Role{Name: "sink", Sink: sink})
				tc.start("t1", onePartition(n).tap("t1"))
				tc.waitFor("n1", "records", func(api.Status) bool { return sink.countVia("a") > 100 })
				lift := tc.net.Impose(fault.Cut{}, fault.Scope{From: []string{"t1"}, Both: true})
				c.change(tc)
				lift()
				tc.waitFor("n1", "finished", isFinished)
				if len(sink.byNumber) != n {
					t.Errorf("%d of %d records arrived", len(sink.byNumber), n)
				}
			})
		})
	}
}

// withKey sets the key of the edge from tap to a. keys has at most one element.
func withKey(p topology.Pipeline, keys []topology.Key) topology.Pipeline {
	for _, key := range keys {
		p.Keys = append(p.Keys, topology.EdgeKey{Edge: topology.Edge{From: "tap", To: "a"}, Key: key})
	}
	return p
}

// applyToVersion replaces the given version of the pipeline with p.
func (tc *testCluster) applyToVersion(p topology.Pipeline, version uint64) {
	if _, err := tc.nodes["n1"].Apply(tc.t.Context(), api.Revision{Pipeline: p, Version: version}); err != nil {
		tc.t.Fatal(err)
	}
}

// A put waits because no node serves the pipeline, so a graph change is allowed to remove the key of its edge. The put
// must then fail. No node is cut off in this test.
func TestEdgeKeyRemovedDuringPut(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.tapIsPut = true
		tc.initial = withKey(tc.newPipeline("tap -> a -> sink"), []topology.Key{{Kind: topology.KeyLine}})
		tc.startThreeVoters()
		put := make(chan error, 1)
		go func() {
			to := &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: strings.NewReader("1\n")}}
			put <- tc.nodes["n1"].Put(tc.t.Context(), to, func(...api.Put) error { return nil })
		}()
		tc.waitFor("n1", "a record that waits", func(st api.Status) bool { return st.Pipelines[0].RecordsIn == 1 })
		tc.apply("n1", "tap -> a -> sink")
		tc.waitFor("n1", "the end of the put", func(api.Status) bool { return len(put) > 0 })
		if err := <-put; err == nil || !strings.Contains(err.Error(), "send them again") {
			t.Errorf("the put ends with %v", err)
		}
	})
}
