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
	"weir/sim/check"
	"weir/topology"
)

// The graph changes while records flow. Roles come and go, and in one case a node dies while its role goes. No record is
// lost, and all nodes of old roles end.
func TestGraphChanges(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, dies := range []bool{false, true} {
		t.Run(fmt.Sprint("dies=", dies), func(t *testing.T) {
			inLab(t, "tap -> a -> sink\ntap -> log", func(l *lab) {
				const n = 20_000
				sink, log := newArrivals(), newArrivals()
				l.start("l1", node.Role{Name: "log", Sink: log})
				l.start("n1")
				l.start("a1", node.Role{Name: "a", Handler: via("a")})
				l.start("a2", node.Role{Name: "a", Handler: via("a")})
				l.start("b1", node.Role{Name: "b", Handler: via("b")})
				l.start("c1", node.Role{Name: "c", Handler: via("c")})
				l.start("s1", node.Role{Name: "sink", Sink: sink})
				l.start("t1", onePartition(n).tap("t1"))
				l.until("n1", "records", func(api.Status) bool { return sink.by("a") > 1000 })

				l.apply("b1", "tap -> a, b -> sink") // b comes, log goes
				l.until("n1", "records by b", func(api.Status) bool { return sink.by("b") > 1000 })

				l.until("n1", "the end of log", func(api.Status) bool { return log.ended() })
				if came := log.by(""); came < 1000 || came == n {
					t.Errorf("%d records arrived at log before it went", came)
				}

				l.apply("s1", "tap -> b -> sink\ntap -> c -> sink") // c replaces a
				if dies {
					l.kill("a1")
				}
				st := l.until("n1", "the end of a", settled)
				if e := st.Edges; len(e) != 4 || st.Pipelines[0].Version != 3 {
					t.Errorf("version %d, edges %+v", st.Pipelines[0].Version, e)
				}
				l.until("n1", "records by c", func(api.Status) bool { return sink.by("c") > 1000 })
				byA := sink.by("a")

				l.apply("t1", "tap -> b -> c -> sink") // another order
				l.until("n1", "records by b and c", func(st api.Status) bool { return settled(st) && sink.by("bc") > 0 })
				l.apply("t1", "tap -> b -> a -> sink") // a comes back
				l.until("n1", "finished", finished)
				sink.check(t, n, dies)
				if sink.by("a") != byA || sink.by("bc") == 0 || sink.by("ba") == 0 || sink.by("b")+sink.by("bc")+sink.by("ba")+byA < n {
					t.Errorf("records by path: %v; by a before it went: %d", sink.times, byA)
				}
			})
		})
	}
}

// The graph changes 100 times a minute, and leaders are killed meanwhile. In every epoch both ends of a link agree on it. Two seconds
// after the last change nothing is left of other versions.
func TestGraphChangesWhileLeadersDie(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		const changes, n = 100, 70_000
		l.disks = t.TempDir()
		sink := newArrivals()
		roles := map[string][]node.Role{
			"n1": nil, "n2": nil, "n3": nil, "s1": {{Name: "sink", Sink: sink}}, "t1": {onePartition(n).tap("t1")},
			"a1": {{Name: "a", Handler: via("a")}}, "b1": {{Name: "b", Handler: via("b")}}, "c1": {{Name: "c", Handler: via("c")}},
		}
		for _, id := range slices.Sorted(maps.Keys(roles)) {
			l.start(id, roles[id]...)
		}
		l.until("t1", "records, and three voters", func(st api.Status) bool { return sink.by("a") > 0 && led(3)(st) })

		graphs := []string{"tap -> b -> sink", "tap -> a, b -> sink", "tap -> a -> c -> sink", "tap -> a -> sink"}
		const pace = time.Minute / changes
		killed, next, last := "", time.Now(), time.Time{}
		for i := range changes {
			time.Sleep(time.Until(next)) // virtual: the pace of the changes
			next = next.Add(pace)
			switch i % 10 {
			case 2:
				killed = l.until("t1", "a leader", func(st api.Status) bool {
					return st.Quorum && l.nodes[st.Leader] != nil && st.Leader != "t1" // which we ask
				}).Leader
				l.kill(killed)
			case 5:
				l.restart(killed, roles[killed]...)
			}
			// A call waits for a dead node, so the changes fall behind, and catch up after its restart. The last ones keep their
			// pace instead: a peer that dialed the dead node needs up to 2 s to reach it, and that is not the time of a change.
			if i == changes-5 {
				next = time.Now().Add(pace)
			}
			last = time.Now()
			for err := l.revise("t1", graphs[i%len(graphs)]); err != nil; err = l.revise("t1", graphs[i%len(graphs)]) {
				if time.Since(last) > 10*time.Second { // an election takes less
					t.Fatalf("change %d: %v", i, err)
				}
				time.Sleep(100 * time.Millisecond)
			}
		}
		last = time.Now()
		l.until("t1", "the end of other versions", settled)
		if took := time.Since(last); took > 2*time.Second {
			t.Errorf("other versions end %v after the last change", took)
		}
		l.until("t1", "finished", finished)
		sink.check(t, n, true)
		for _, v := range check.Check(l.history, check.Expect{}) {
			if slices.Contains([]string{"I5", "I11", "I12"}, v.Rule) {
				t.Errorf("%s, %v: %s", v.Rule, v.At, v.Text)
			}
		}
	})
}

// A tap that the graph has no more stops reading, and all its records arrive.
func TestTapIsRemoved(t *testing.T) {
	inLab(t, "tap -> a -> sink\nc -> a", func(l *lab) {
		l.first.Roles[1].Kind = topology.KindTap // c
		const n = 20_000
		sink := newArrivals()
		l.start("n1")
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("c1", node.Role{Name: "c", Tap: &poolTap{onePartition(0), "c1"}})
		l.start("t1", onePartition(n).tap("t1"))
		l.until("n1", "records", func(api.Status) bool { return sink.by("a") > 1000 })
		p := l.pipeline("c -> a -> sink")
		p.Roles[1].Kind = topology.KindTap
		if _, err := l.nodes["n1"].Apply(context.Background(), api.Revision{Pipeline: p, Version: 1}); err != nil {
			t.Fatal(err)
		}
		l.until("n1", "the end of the tap", settled)
		read := sink.by("a")
		time.Sleep(time.Second)
		if sink.by("a") != read || read == n {
			t.Errorf("%d records arrived, then %d", read, sink.by("a"))
		}
		sink.check(t, read, false)
	})
}

// A paused role takes no records, also under the next leader. The roles before it read no more than fits their windows.
func TestPauseOutlivesTheLeader(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		const n = 30_000
		sink := newArrivals()
		ctx := context.Background()
		l.start("n1")
		l.start("n2")
		l.start("n3")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", onePartition(n).tap("t1"))
		st := l.until("t1", "records, and three voters", func(st api.Status) bool { return sink.by("a") > 1000 && len(st.Voters) == 3 })
		if err := l.nodes["s1"].Pause(ctx, "p/sink", true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		before := sink.by("a")
		l.kill(st.Leader)
		time.Sleep(10 * time.Second)
		st = l.until("t1", "another leader", func(next api.Status) bool { return next.Quorum && next.Leader != st.Leader })
		if p := st.Pipelines[0]; p.State != "paused" || sink.by("a") != before || p.RecordsIn == n || p.RecordsIn-uint64(before) > 2*4096+1 {
			t.Errorf("paused: %+v; %d records arrived, then %d", p, before, sink.by("a"))
		}
		read := st.Pipelines[0].RecordsIn
		for _, what := range []string{"sink", "p/sin", "q"} {
			if err := l.nodes["t1"].Pause(ctx, what, false); err == nil {
				t.Errorf("%s was resumed", what)
			}
		}
		l.start("s2", node.Role{Name: "sink", Sink: sink}) // a node that joins a paused role
		time.Sleep(3 * time.Second)
		if got := l.until("t1", "status", func(api.Status) bool { return true }).Pipelines[0].RecordsIn; got > read+4096+1 || sink.by("a") != before {
			t.Errorf("with another node of the role the tap read %d, then %d; %d records arrived", read, got, sink.by("a"))
		}
		if err := l.nodes["t1"].Pause(ctx, "p/sink", false); err != nil {
			t.Fatal(err)
		}
		l.until("t1", "finished", finished)
		sink.check(t, n, false)

		if err := l.nodes["t1"].Pause(ctx, "p", true); err != nil {
			t.Fatal(err)
		}
		if err := l.nodes["t1"].Pause(ctx, "p/tap", false); err == nil || !strings.HasSuffix(err.Error(), "weir resume p") {
			t.Errorf("resume a tap of a paused pipeline: %v", err)
		}
	})
}

// Without a leader a call fails and says why. Records flow on.
func TestCallsWithoutLeader(t *testing.T) {
	tier.Slow(t)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		sink := newArrivals()
		l.start("n1")
		l.start("n2")
		l.start("n3")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", onePartition(60_000).tap("t1"))
		st := l.until("t1", "three voters", func(st api.Status) bool { return sink.by("a") > 100 && len(st.Voters) == 3 })
		l.loseQuorum("s1", st.Voters)
		before := sink.by("a")
		err := l.nodes["s1"].Pause(context.Background(), "p", true)
		var failure *api.Error
		want := "there is no leader: NO QUORUM (1/3 voters): the graph is frozen; start the lost voters, or see weir cluster recover --help"
		if !errors.As(err, &failure) || failure.Text != want || failure.Exit != 75 || failure.Status != 503 {
			t.Errorf("pause: %#v, want %q", err, want)
		}
		if sink.by("a") <= before {
			t.Error("no record arrived while nobody led")
		}
	})
}

// View.Stands is true before any node lists the node as a voter. The simulator relies on this (mayLose).
func TestStandsBeforeItVotes(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		for i := range 5 {
			l.start(fmt.Sprint("n", i+1))
		}
		st := l.until("n1", "three voters", func(st api.Status) bool { return len(st.Voters) == 3 })
		others := slices.DeleteFunc(st.Voters, func(id string) bool { return id == st.Leader })
		l.kill(others[0])
		stood, waited, replaced := make(map[topology.NodeID]bool), 0, false
		for range 10_000 { // ms
			var all []node.View
			stands := make(map[topology.NodeID]bool)
			for id, n := range l.nodes {
				v := n.View()
				all, stands[topology.NodeID(id)] = append(all, v), v.Stands
			}
			for _, v := range all {
				for _, id := range v.Voters {
					if l.nodes[string(id)] != nil && !stood[id] && len(stood) > 0 {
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
			stood = stands
			time.Sleep(time.Millisecond) // of virtual time, between two looks
		}
		if waited == 0 || !replaced {
			t.Errorf("Stands was true for %d ms before the vote, want more than 0; the dead voter was replaced: %v", waited, replaced)
		}
	})
}

// A call to another node drains a node. It leaves without an error, and no record is sent twice.
func TestDrain(t *testing.T) {
	tier.Slow(t)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		const n = 20_000
		sink := newArrivals()
		ctx := context.Background()
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("a2", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", onePartition(n).tap("t1"))
		l.until("n1", "records", func(api.Status) bool { return sink.by("a") > 1000 })
		if _, err := l.nodes["n1"].Drain(ctx, api.Drain{Node: "a3"}); err == nil || err.Error() != "there is no node a3: did you mean a1?" {
			t.Errorf("drain a3: %v", err)
		}
		d, err := l.nodes["n1"].Drain(ctx, api.Drain{Node: "a2"})
		if err != nil || len(d.Notes) != 0 || d.Self {
			t.Errorf("drain a2: %+v, %v", d, err)
		}
		if err := <-l.nodes["a2"].done; err != nil {
			t.Errorf("a2 ends with %v", err)
		}
		l.nodes["a2"].done <- nil
		st := l.until("n1", "the state left of a2", func(st api.Status) bool {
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
		if d, err = l.nodes["a1"].Drain(ctx, api.Drain{Node: "s1"}); err != nil || len(d.Notes) != 1 || !strings.Contains(d.Notes[0], "role sink of pipeline p: its records wait") {
			t.Errorf("drain the only sink: %+v, %v", d, err)
		}
		<-l.nodes["s1"].done
		l.nodes["s1"].done <- nil
		l.start("s2", node.Role{Name: "sink", Sink: sink})
		l.until("n1", "finished", finished)
		sink.check(t, n, false)
	})
}

// Nodes leave one after the other when all voters have died. No log can note that, so they wait only until the nodes that
// send to them have ended.
func TestLeaveWithoutVoters(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		sink := newArrivals()
		for _, id := range []string{"n1", "n2", "n3"} {
			l.start(id)
		}
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", onePartition(100).tap("t1"))
		l.until("t1", "the end, and three voters", func(st api.Status) bool { return finished(st) && len(st.Voters) == 3 })
		for _, id := range []string{"n1", "n2", "n3"} {
			l.kill(id)
		}
		began := time.Now()
		for _, id := range []string{"s1", "a1", "t1"} {
			l.nodes[id].stop(nil)
			time.Sleep(100 * time.Millisecond) // of virtual time, so that it begins to leave before the next
		}
		for _, id := range []string{"s1", "a1", "t1"} {
			if err := <-l.nodes[id].done; err != nil {
				t.Errorf("%s ends with %v", id, err)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("%s has left after %v", id, took)
			}
			delete(l.nodes, id)
		}
		sink.check(t, 100, false)
	})
}

// A node of a paused role drains. Other nodes get its records when the role is resumed.
func TestDrainPaused(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		const n = 20_000
		sink := newArrivals()
		ctx := context.Background()
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", onePartition(n).tap("t1"))
		l.until("n1", "records", func(api.Status) bool { return sink.by("a") > 1000 })
		if err := l.nodes["n1"].Pause(ctx, "p/sink", true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		before := sink.by("a")
		if _, err := l.nodes["s1"].Drain(ctx, api.Drain{}); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-l.nodes["s1"].done:
			if err != nil {
				t.Errorf("s1 ends with %v", err)
			}
			l.nodes["s1"].done <- nil
		case <-time.After(10 * time.Second):
			t.Error("a node of a paused role does not end")
		}
		l.start("s2", node.Role{Name: "sink", Sink: sink})
		time.Sleep(time.Second)
		if sink.by("a") != before {
			t.Errorf("%d records arrived while the role was paused", sink.by("a")-before)
		}
		if err := l.nodes["n1"].Pause(ctx, "p/sink", false); err != nil {
			t.Fatal(err)
		}
		l.until("n1", "finished", finished)
		sink.check(t, n, false)
	})
}

// Two users change the same version of a pipeline. The second one gets an error.
func TestApplyToAnOldVersion(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.start("n1")
		l.start("n2")
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.until("n1", "the pipeline", func(st api.Status) bool { return len(st.Pipelines) == 1 && len(st.Nodes) == 3 })
		l.apply("n2", "tap -> a, b -> sink")
		_, err := l.nodes["n1"].Apply(context.Background(), api.Revision{Pipeline: l.pipeline("tap -> b -> sink"), Version: 1})
		var failure *api.Error
		want := "pipeline p was changed meanwhile: it is at version 2, not 1 as planned; look at it again with weir plan"
		if !errors.As(err, &failure) || failure.Text != want || failure.Status != 409 || failure.Exit != 75 {
			t.Errorf("apply: %#v, want %q", err, want)
		}
		bad := l.pipeline("tap -> a -> sink")
		bad.Roles = bad.Roles[1:]
		if _, err := l.nodes["n1"].Plan(context.Background(), api.Revision{Pipeline: bad}); !errors.As(err, &failure) || failure.Status != 422 || failure.Exit != 78 {
			t.Errorf("plan of a pipeline without a role: %v", err)
		}
	})
}
