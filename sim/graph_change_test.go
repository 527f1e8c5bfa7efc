package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/sim/internal/check"
	"weir/topology"
)

// The graph changes while records flow. Roles are added and removed, and in one case a node dies while its role is
// being removed. No record is lost, and the removed roles stop on all nodes.
func TestGraphChangesLoseNoRecords(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, dies := range []bool{false, true} {
		t.Run(fmt.Sprint("dies=", dies), func(t *testing.T) {
			withCluster(t, "tap -> a -> sink\ntap -> log", func(tc *testCluster) {
				const n = 20_000
				sink, log := newCountingSink(), newCountingSink()
				tc.start("l1", node.Role{Name: "log", Sink: log})
				tc.start("n1")
				tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
				tc.start("a2", node.Role{Name: "a", Handler: appendName("a")})
				tc.start("b1", node.Role{Name: "b", Handler: appendName("b")})
				tc.start("c1", node.Role{Name: "c", Handler: appendName("c")})
				tc.start("s1", node.Role{Name: "sink", Sink: sink})
				tc.start("t1", onePartition(n).tap("t1"))
				tc.waitFor("n1", "records", func(api.Status) bool { return sink.countVia("a") > 1000 })

				tc.apply("b1", "tap -> a, b -> sink") // adds b, removes log
				tc.waitFor("n1", "records by b", func(api.Status) bool { return sink.countVia("b") > 1000 })

				tc.waitFor("n1", "the end of log", func(api.Status) bool { return log.isClosed() })
				if came := log.countVia(""); came < 1000 || came == n {
					t.Errorf("%d records arrived at log before it went", came)
				}

				tc.apply("s1", "tap -> b -> sink\ntap -> c -> sink") // c replaces a
				if dies {
					tc.kill("a1")
				}
				st := tc.waitFor("n1", "the end of a", isChangeComplete)
				if e := st.Edges; len(e) != 4 || st.Pipelines[0].Version != 3 {
					t.Errorf("version %d, edges %+v", st.Pipelines[0].Version, e)
				}
				tc.waitFor("n1", "records by c", func(api.Status) bool { return sink.countVia("c") > 1000 })
				byA := sink.countVia("a")

				tc.apply("t1", "tap -> b -> c -> sink") // rearranges the roles
				tc.waitFor("n1", "records by b and c", func(st api.Status) bool { return isChangeComplete(st) && sink.countVia("bc") > 0 })
				tc.apply("t1", "tap -> b -> a -> sink") // restores a
				tc.waitFor("n1", "finished", isFinished)
				sink.checkAllArrived(t, n, dies)
				if sink.countVia("a") != byA || sink.countVia("bc") == 0 || sink.countVia("ba") == 0 || sink.countVia("b")+sink.countVia("bc")+sink.countVia("ba")+byA < n {
					t.Errorf("records by path: %v; by a before it went: %d", sink.byPath, byA)
				}
			})
		})
	}
}

// The graph changes 100 times in a minute, while leaders are being killed. In every epoch, both ends of each link agree
// on the layout. Two seconds after the last change, nothing is left of earlier versions.
func TestGraphChangesWhileLeadersDie(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		const changes, n = 100, 70_000
		tc.dataRoot = t.TempDir()
		sink := newCountingSink()
		roles := map[string][]node.Role{
			"n1": nil, "n2": nil, "n3": nil, "s1": {{Name: "sink", Sink: sink}}, "t1": {onePartition(n).tap("t1")},
			"a1": {{Name: "a", Handler: appendName("a")}}, "b1": {{Name: "b", Handler: appendName("b")}}, "c1": {{Name: "c", Handler: appendName("c")}},
		}
		for _, id := range slices.Sorted(maps.Keys(roles)) {
			tc.start(id, roles[id]...)
		}
		tc.waitFor("t1", "records, and three voters", func(st api.Status) bool { return sink.countVia("a") > 0 && hasVoters(3)(st) })

		graphs := []string{"tap -> b -> sink", "tap -> a, b -> sink", "tap -> a -> c -> sink", "tap -> a -> sink"}
		const pace = time.Minute / changes
		killed, next, last := "", time.Now(), time.Time{}
		for i := range changes {
			time.Sleep(time.Until(next)) // paces the changes, in virtual time
			next = next.Add(pace)
			switch i % 10 {
			case 2:
				killed = tc.waitFor("t1", "a leader", func(st api.Status) bool {
					return st.Quorum && tc.nodes[st.Leader] != nil && st.Leader != "t1" // t1 must stay up, since the test calls it
				}).Leader
				tc.kill(killed)
			case 5:
				tc.restart(killed, roles[killed]...)
			}
			// A call waits for a dead node, so the changes fall behind, and catch up after its restart. The last few
			// are paced afresh instead: a peer that has dialed the dead node needs up to 2 s to reach it again, which
			// must not count as time taken by the last change.
			if i == changes-5 {
				next = time.Now().Add(pace)
			}
			last = time.Now()
			for err := tc.tryApply("t1", graphs[i%len(graphs)]); err != nil; err = tc.tryApply("t1", graphs[i%len(graphs)]) {
				if time.Since(last) > 10*time.Second { // an election takes less than this
					t.Fatalf("change %d: %v", i, err)
				}
				time.Sleep(100 * time.Millisecond)
			}
		}
		last = time.Now()
		tc.waitFor("t1", "the end of other versions", isChangeComplete)
		if took := time.Since(last); took > 2*time.Second {
			t.Errorf("other versions end %v after the last change", took)
		}
		tc.waitFor("t1", "finished", isFinished)
		sink.checkAllArrived(t, n, true)
		for _, v := range check.Check(tc.history, check.Expect{}) {
			if slices.Contains([]string{"I5", "I11", "I12"}, v.Rule) {
				t.Errorf("%s, %v: %s", v.Rule, v.At, v.Text)
			}
		}
	})
}

// A tap that is removed from the graph stops reading, and all records that it has read arrive.
func TestTapIsRemoved(t *testing.T) {
	withCluster(t, "tap -> a -> sink\nc -> a", func(tc *testCluster) {
		tc.initial.Roles[1].Kind = topology.KindTap // c
		const n = 20_000
		sink := newCountingSink()
		tc.start("n1")
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("c1", node.Role{Name: "c", Tap: &sourceTap{onePartition(0), "c1"}})
		tc.start("t1", onePartition(n).tap("t1"))
		tc.waitFor("n1", "records", func(api.Status) bool { return sink.countVia("a") > 1000 })
		p := tc.newPipeline("c -> a -> sink")
		p.Roles[1].Kind = topology.KindTap
		if _, err := tc.nodes["n1"].Apply(context.Background(), api.Revision{Pipeline: p, Version: 1}); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("n1", "the end of the tap", isChangeComplete)
		read := sink.countVia("a")
		time.Sleep(time.Second)
		if sink.countVia("a") != read || read == n {
			t.Errorf("%d records arrived, then %d", read, sink.countVia("a"))
		}
		sink.checkAllArrived(t, read, false)
	})
}

// A paused role takes no records, even after a change of leader. The roles upstream read only what fits into their send
// windows.
func TestPauseOutlivesTheLeader(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		const n = 30_000
		sink := newCountingSink()
		ctx := context.Background()
		tc.start("n1")
		tc.start("n2")
		tc.start("n3")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", onePartition(n).tap("t1"))
		st := tc.waitFor("t1", "records, and three voters", func(st api.Status) bool { return sink.countVia("a") > 1000 && len(st.Voters) == 3 })
		if err := tc.nodes["s1"].Pause(ctx, "p/sink", true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		before := sink.countVia("a")
		tc.kill(st.Leader)
		time.Sleep(10 * time.Second)
		st = tc.waitFor("t1", "another leader", func(next api.Status) bool { return next.Quorum && next.Leader != st.Leader })
		if p := st.Pipelines[0]; p.State != "paused" || sink.countVia("a") != before || p.RecordsIn == n || p.RecordsIn-uint64(before) > 2*4096+1 {
			t.Errorf("paused: %+v; %d records arrived, then %d", p, before, sink.countVia("a"))
		}
		read := st.Pipelines[0].RecordsIn
		for _, what := range []string{"sink", "p/sin", "q"} {
			if err := tc.nodes["t1"].Pause(ctx, what, false); err == nil {
				t.Errorf("%s was resumed", what)
			}
		}
		tc.start("s2", node.Role{Name: "sink", Sink: sink}) // a node that joins a paused role
		time.Sleep(3 * time.Second)
		if got := tc.waitFor("t1", "status", func(api.Status) bool { return true }).Pipelines[0].RecordsIn; got > read+4096+1 || sink.countVia("a") != before {
			t.Errorf("with another node of the role the tap read %d, then %d; %d records arrived", read, got, sink.countVia("a"))
		}
		if err := tc.nodes["t1"].Pause(ctx, "p/sink", false); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("t1", "finished", isFinished)
		sink.checkAllArrived(t, n, false)

		if err := tc.nodes["t1"].Pause(ctx, "p", true); err != nil {
			t.Fatal(err)
		}
		if err := tc.nodes["t1"].Pause(ctx, "p/tap", false); err == nil || !strings.HasSuffix(err.Error(), "weir resume p") {
			t.Errorf("resume a tap of a paused pipeline: %v", err)
		}
	})
}

// Without a leader, an API call fails with an explanation, and records keep flowing.
func TestCallsWithoutLeader(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		sink := newCountingSink()
		tc.start("n1")
		tc.start("n2")
		tc.start("n3")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", onePartition(60_000).tap("t1"))
		st := tc.waitFor("t1", "three voters", func(st api.Status) bool { return sink.countVia("a") > 100 && len(st.Voters) == 3 })
		tc.loseQuorum("s1", st.Voters)
		before := sink.countVia("a")
		err := tc.nodes["s1"].Pause(context.Background(), "p", true)
		var failure *api.Error
		want := "there is no leader: NO QUORUM (1/3 voters): the graph is frozen; start the lost voters, or see weir cluster recover --help"
		if !errors.As(err, &failure) || failure.Text != want || failure.Exit != 75 || failure.Status != 503 {
			t.Errorf("pause: %#v, want %q", err, want)
		}
		if sink.countVia("a") <= before {
			t.Error("no record arrived while nobody led")
		}
	})
}

// View.IsVoter is true before any node lists the node as a voter. simCluster.canStopSafely relies on this.
func TestViewAnnouncesUpcomingVoter(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		for i := range 5 {
			tc.start(fmt.Sprint("n", i+1))
		}
		st := tc.waitFor("n1", "three voters", func(st api.Status) bool { return len(st.Voters) == 3 })
		others := slices.DeleteFunc(st.Voters, func(id string) bool { return id == st.Leader })
		tc.kill(others[0])
		wasStanding, waited, replaced := make(map[topology.NodeID]bool), 0, false
		for range 10_000 { // milliseconds
			var all []node.View
			stands := make(map[topology.NodeID]bool)
			for id, n := range tc.nodes {
				v := n.View()
				all, stands[topology.NodeID(id)] = append(all, v), v.IsVoter
			}
			for _, v := range all {
				for _, id := range v.Voters {
					if tc.nodes[string(id)] != nil && !wasStanding[id] && len(wasStanding) > 0 {
						t.Fatalf("%s votes, but Stands was false a moment before", id)
					}
				}
				if v.Leads {
					replaced = !slices.Contains(v.Voters, topology.NodeID(others[0]))
					for id, stands := range stands {
						if stands && !slices.Contains(v.Voters, id) {
							waited++
						}
					}
				}
			}
			wasStanding = stands
			time.Sleep(time.Millisecond) // the polling interval, in virtual time
		}
		if waited == 0 || !replaced {
			t.Errorf("Stands was true for %d ms before the vote, want more than 0; the dead voter was replaced: %v", waited, replaced)
		}
	})
}

// A node can be drained by a call to another node. It exits without an error, and no record is redelivered.
func TestDrainThroughAnotherNode(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		const n = 20_000
		sink := newCountingSink()
		ctx := context.Background()
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("a2", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", onePartition(n).tap("t1"))
		tc.waitFor("n1", "records", func(api.Status) bool { return sink.countVia("a") > 1000 })
		if _, err := tc.nodes["n1"].Drain(ctx, api.Drain{Node: "a3"}); err == nil || err.Error() != "there is no node a3: did you mean a1?" {
			t.Errorf("drain a3: %v", err)
		}
		d, err := tc.nodes["n1"].Drain(ctx, api.Drain{Node: "a2"})
		if err != nil || len(d.Notes) != 0 || d.Self {
			t.Errorf("drain a2: %+v, %v", d, err)
		}
		if err := <-tc.nodes["a2"].done; err != nil {
			t.Errorf("a2 ends with %v", err)
		}
		tc.nodes["a2"].done <- nil
		st := tc.waitFor("n1", "the state left of a2", func(st api.Status) bool {
			for _, n := range st.Nodes {
				if n.ID == "a2" && n.State != "left" {
					return false
				}
			}
			return true
		})
		for _, e := range st.Edges {
			if e.RedeliveredTotal != 0 {
				t.Errorf("%s -> %s: %d sent again", e.From, e.To, e.RedeliveredTotal)
			}
		}
		if d, err = tc.nodes["a1"].Drain(ctx, api.Drain{Node: "s1"}); err != nil || len(d.Notes) != 1 || !strings.Contains(d.Notes[0], "role sink of pipeline p: its records wait") {
			t.Errorf("drain the only sink: %+v, %v", d, err)
		}
		<-tc.nodes["s1"].done
		tc.nodes["s1"].done <- nil
		tc.start("s2", node.Role{Name: "sink", Sink: sink})
		tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, n, false)
	})
}

// Nodes shut down one after the other when all voters are dead. The Raft log cannot record that, so each waits only
// until the nodes that send to it have stopped.
func TestLeaveWithoutVoters(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		sink := newCountingSink()
		for _, id := range []string{"n1", "n2", "n3"} {
			tc.start(id)
		}
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", onePartition(100).tap("t1"))
		tc.waitFor("t1", "the end, and three voters", func(st api.Status) bool { return isFinished(st) && len(st.Voters) == 3 })
		for _, id := range []string{"n1", "n2", "n3"} {
			tc.kill(id)
		}
		began := time.Now()
		for _, id := range []string{"s1", "a1", "t1"} {
			tc.nodes[id].stop(nil)
			time.Sleep(100 * time.Millisecond) // lets this node start to drain before the next
		}
		for _, id := range []string{"s1", "a1", "t1"} {
			if err := <-tc.nodes[id].done; err != nil {
				t.Errorf("%s ends with %v", id, err)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("%s has left after %v", id, took)
			}
			delete(tc.nodes, id)
		}
		sink.checkAllArrived(t, 100, false)
	})
}

// A node of a paused role can drain. Other nodes get its records when the role is resumed.
func TestDrainNodeOfPausedRole(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		const n = 20_000
		sink := newCountingSink()
		ctx := context.Background()
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", onePartition(n).tap("t1"))
		tc.waitFor("n1", "records", func(api.Status) bool { return sink.countVia("a") > 1000 })
		if err := tc.nodes["n1"].Pause(ctx, "p/sink", true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		before := sink.countVia("a")
		if _, err := tc.nodes["s1"].Drain(ctx, api.Drain{}); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-tc.nodes["s1"].done:
			if err != nil {
				t.Errorf("s1 ends with %v", err)
			}
			tc.nodes["s1"].done <- nil
		case <-time.After(10 * time.Second):
			t.Error("a node of a paused role does not end")
		}
		tc.start("s2", node.Role{Name: "sink", Sink: sink})
		time.Sleep(time.Second)
		if sink.countVia("a") != before {
			t.Errorf("%d records arrived while the role was paused", sink.countVia("a")-before)
		}
		if err := tc.nodes["n1"].Pause(ctx, "p/sink", false); err != nil {
			t.Fatal(err)
		}
		tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, n, false)
	})
}

// If two users change the same version of a pipeline, the second one gets an error.
func TestApplyRejectsOutdatedVersion(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.start("n1")
		tc.start("n2")
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.waitFor("n1", "the pipeline", func(st api.Status) bool { return len(st.Pipelines) == 1 && len(st.Nodes) == 3 })
		tc.apply("n2", "tap -> a, b -> sink")
		_, err := tc.nodes["n1"].Apply(context.Background(), api.Revision{Pipeline: tc.newPipeline("tap -> b -> sink"), Version: 1})
		var failure *api.Error
		want := "pipeline p was changed meanwhile: it is at version 2, not 1 as planned; check it again with weir plan"
		if !errors.As(err, &failure) || failure.Text != want || failure.Status != 409 || failure.Exit != 75 {
			t.Errorf("apply: %#v, want %q", err, want)
		}
		bad := tc.newPipeline("tap -> a -> sink")
		bad.Roles = bad.Roles[1:]
		if _, err := tc.nodes["n1"].Plan(context.Background(), api.Revision{Pipeline: bad}); !errors.As(err, &failure) || failure.Status != 422 || failure.Exit != 78 {
			t.Errorf("plan of a pipeline without a role: %v", err)
		}
	})
}
