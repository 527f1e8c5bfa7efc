package sim

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/sim/internal/check"
)

// withoutQuorum starts the voters n1, n2 and n3, a sink, a worker, and taps with n records. It kills n2 and n3, and
// calls f once the quorum is lost.
func withoutQuorum(t *testing.T, taps []string, shared bool, n int, f func(tc *testCluster, numbers *numberSource, sink *countingSink)) {
	t.Helper()
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		if shared {
			tc.shareTapPartitions(0)
		}
		numbers, sink := &numberSource{partitions: []string{"x", "y"}, perPartition: n / 2, shared: shared}, newCountingSink()
		for _, id := range []string{"n1", "n2", "n3"} {
			tc.start(id)
		}
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		for _, id := range taps {
			tc.start(id, numbers.tap(id))
		}
		tc.waitFor("n1", "records and three voters", func(st api.Status) bool {
			return hasVoters(3)(st) && strings.Join(st.Voters, " ") == "n1 n2 n3" && sink.countVia("a") > 1000
		})
		tc.kill("n2")
		tc.kill("n3")
		tc.waitFor("n1", "no quorum", func(st api.Status) bool { return !st.Quorum })
		f(tc, numbers, sink)
	})
}

// A tap's node restarts while there is no quorum. If no other node can have taken over its partitions, the tap resumes
// at its position, and continues under the next leader.
func TestTapRestartsWithoutQuorum(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, shared := range []bool{false, true} {
		t.Run(fmt.Sprintf("shared %v", shared), func(t *testing.T) { testTapRestart(t, shared) })
	}
}

func testTapRestart(t *testing.T, shared bool) {
	const n = 20_000
	withoutQuorum(t, []string{"t1"}, shared, n, func(tc *testCluster, numbers *numberSource, sink *countingSink) {
		tc.kill("t1")
		time.Sleep(time.Second) // let the records in flight arrive
		before := sink.countVia("a")
		tc.start("t1", numbers.tap("t1"))
		st := tc.waitFor("n1", "more records", func(api.Status) bool { return sink.countVia("a") > before+1000 })
		if p := st.Pipelines[0]; st.Quorum || p.State != "running" {
			t.Errorf("quorum %v, %s: %s", st.Quorum, p.State, p.Reason)
		}
		tc.restart("n2")
		tc.waitFor("n1", "finished", isFinished)
		sink.checkAllArrived(t, n, false)
		if again := numbers.readBy("t1") - n; again > 1000 {
			t.Errorf("%d records were read again; opened at %v", again, numbers.openedAt)
		}
	})
}

// While there is no leader, a tap reads under an old claim (its fencing token), because its node has lost the newer
// one. It must continue when it learns of the newer claim.
func TestTapLearnsOfItsNewerClaim(t *testing.T) {
	tier.Slow(t)
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		numbers, sink := &numberSource{partitions: []string{"x"}, perPartition: 1_000_000}, newCountingSink()
		sinks := node.Role{Name: "sink", Sink: sink}
		others := []string{"n1", "n2", "n3"}
		for _, id := range others {
			tc.start(id)
		}
		tc.start("s1", sinks)
		tc.start("t1", numbers.tap("t1"))
		var number uint64
		claimed := func(st api.Status) bool {
			if !hasVoters(3)(st) || len(st.Pipelines[0].Taps) == 0 || st.Pipelines[0].Taps[0].Claim <= number {
				return false
			}
			number = st.Pipelines[0].Taps[0].Claim
			return true
		}
		tc.waitFor("n1", "a claim", claimed)
		time.Sleep(2 * time.Second) // let the tap's node write the claim to its data directory
		tc.kill("t1")
		path := filepath.Join(tc.dataRoot, "t1", "log")
		old, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		tc.restart("t1", numbers.tap("t1"))
		tc.waitFor("n1", "a newer claim", claimed)
		for _, id := range append(others, "s1", "t1") {
			tc.kill(id)
		}
		if err := os.WriteFile(path, old, 0o600); err != nil { // as if the node had died before it learned of the claim
			t.Fatal(err)
		}
		numbers.reset = true // so that the partition is read from its start under the newer claim
		tc.restart("t1", numbers.tap("t1"))
		time.Sleep(5 * time.Second) // the tap reads without a leader
		for _, id := range others {
			tc.restart(id)
		}
		tc.restart("s1", sinks)
		tc.waitFor("n1", "a claim of the new start", claimed)
	})
}

// A partition that another node could have taken over is not read until there is a leader, and the status says so.
func TestStatusExplainsWaitingTap(t *testing.T) {
	tier.In(t, tier.E2E)
	withoutQuorum(t, []string{"t1", "t2"}, true, 1_000_000, func(tc *testCluster, numbers *numberSource, sink *countingSink) {
		waits := func(reason string) func(api.Status) bool {
			return func(st api.Status) bool {
				return st.Pipelines[0].State == "waiting" && strings.Contains(st.Pipelines[0].Reason, reason)
			}
		}
		tc.kill("t1")
		tc.kill("t2")
		tc.waitFor("n1", "a role without a node", waits("no node of role tap responds"))
		tc.start("t1", numbers.tap("t1"))
		tc.waitFor("n1", "why the tap does not read", waits("another node may read its shared partitions by now"))
	})
}

// Without a quorum, a node rejects a drain that would leave a role without a node, or the cluster with one voter fewer.
// Force overrides that.
func TestDrainWithoutAQuorum(t *testing.T) {
	tier.In(t, tier.E2E)
	withoutQuorum(t, []string{"t1"}, false, 1_000_000, func(tc *testCluster, numbers *numberSource, sink *countingSink) {
		for id, want := range map[string]string{
			"a1": "NO QUORUM (1/3 voters): without node a1 role a of pipeline p stops; ",
			"n1": "NO QUORUM (1/3 voters): without node n1 0 of 3 voters are left; ",
		} {
			for _, at := range []string{"n1", "a1"} {
				if _, err := tc.nodes[at].Drain(context.Background(), api.Drain{Node: id}); err == nil || !strings.HasPrefix(err.Error(), want) {
					t.Errorf("drain %s through %s: %v, want %s", id, at, err, want)
				}
			}
		}
		if _, err := tc.nodes["n1"].Drain(context.Background(), api.Drain{Node: "a1", Force: true}); err != nil {
			t.Errorf("forced: %v", err)
		}
		if err := <-tc.nodes["a1"].done; err != nil {
			t.Error(err)
		}
		tc.nodes["a1"].done <- nil // testCluster.leave and kill expect a result
	})
}

// Nodes drain one after the other. The remaining ones keep a quorum each time, down to the last node.
func TestDrainKeepsTheQuorum(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		ids := []string{"n1", "n2", "n3", "n4"}
		for _, id := range ids {
			tc.start(id)
		}
		tc.waitFor("n1", "three voters", hasVoters(3))
		for i, id := range ids[:3] {
			if _, err := tc.nodes[id].Drain(context.Background(), api.Drain{}); err != nil {
				t.Fatalf("drain %s: %v", id, err)
			}
			if err := <-tc.nodes[id].done; err != nil {
				t.Error(err)
			}
			delete(tc.nodes, id)
			for _, other := range ids[i+1:] {
				tc.waitFor(other, "a quorum without "+id, func(st api.Status) bool { return st.Quorum && len(st.VotersThere) > 0 })
			}
		}
	})
}

// Two voters drain at the same time, or one drains right after another has died. The last one must have a quorum.
func TestDrainInQuickSuccession(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct{ dies, leave, stays string }{
		{"", "n1 n2", "n3"}, {"", "n2 n3", "n1"}, {"", "n3 n1", "n2"}, {"n3", "n2", "n1"}, {"n1", "n2", "n3"},
	} {
		t.Run(fmt.Sprintf("%s dies, %s leave", c.dies, c.leave), func(t *testing.T) {
			withCluster(t, "tap -> sink", func(tc *testCluster) {
				tc.dataRoot = t.TempDir()
				for _, id := range []string{"n1", "n2", "n3"} {
					tc.start(id)
				}
				tc.waitFor(c.stays, "three voters", hasVoters(3))
				if c.dies != "" {
					tc.kill(c.dies)
					tc.waitFor(c.stays, "a leader that has noticed the death", func(st api.Status) bool {
						return st.Quorum && st.Leader != c.dies && isDead(st, c.dies)
					})
				}
				for _, id := range strings.Fields(c.leave) {
					if _, err := tc.nodes[id].Drain(context.Background(), api.Drain{}); err != nil {
						t.Fatalf("drain %s: %v", id, err)
					}
				}
				for _, id := range strings.Fields(c.leave) {
					if err := <-tc.nodes[id].done; err != nil {
						t.Error(err)
					}
					delete(tc.nodes, id)
				}
				tc.waitFor(c.stays, "one voter that leads", hasVoters(1))
			})
		})
	}
}

// A voter drains while gossip still reports a dead voter as alive. The last one must have a quorum.
func TestDrainBeforeDeathIsKnown(t *testing.T) {
	tier.Slow(t)
	for _, order := range []string{"n1 n2 n3", "n1 n3 n2", "n2 n1 n3", "n2 n3 n1", "n3 n1 n2", "n3 n2 n1"} {
		t.Run(order, func(t *testing.T) {
			ids := strings.Fields(order)
			dies, leaves, stays := ids[0], ids[1], ids[2]
			withCluster(t, "tap -> sink", func(tc *testCluster) {
				tc.dataRoot = t.TempDir()
				for _, id := range []string{"n1", "n2", "n3"} {
					tc.start(id)
				}
				tc.waitFor(stays, "three voters", hasVoters(3))
				tc.kill(dies)
				tc.nodes[leaves].stop(nil)
				if err := <-tc.nodes[leaves].done; err != nil {
					t.Error(err)
				}
				delete(tc.nodes, leaves)
				tc.waitFor(stays, "one voter that leads", hasVoters(1))
			})
		})
	}
}

// A voter drains right after another has restarted without its data directory. That node responds, but has lost its
// vote.
func TestDrainAfterAnotherVoterLostItsVote(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		for _, id := range []string{"n1", "n2", "n3"} {
			tc.start(id)
		}
		tc.waitFor("n1", "three voters", hasVoters(3))
		time.Sleep(3 * time.Second) // let gossip settle
		tc.kill("n3")
		tc.dataRoot = t.TempDir()
		tc.restart("n3")
		tc.nodes["n2"].stop(nil)
		if err := <-tc.nodes["n2"].done; err != nil {
			t.Error(err)
		}
		delete(tc.nodes, "n2")
		tc.waitFor("n1", "a quorum without n2", func(st api.Status) bool { return st.Quorum && !slices.Contains(st.Voters, "n2") })
	})
}

// A worker joins while there is no leader. Records keep flowing, and the worker gets work soon after the next election.
func TestJoinWithoutLeader(t *testing.T) {
	tier.In(t, tier.E2E)
	s := mustBuiltin(t, "join-without-leader")
	r := Run(Config{Scenario: s, Seed: 1})
	checkHeld(t, r)
	joined := nodeName("work", len(s.nodeNames("work"))+1)
	var killedAt, electedAt, workedAt time.Duration
	acked := 0 // records acked while there is no leader
	for _, e := range r.History.All {
		switch {
		case e.Kind == check.EventKilled && killedAt == 0:
			killedAt = e.At
		case e.Kind == check.EventElected && killedAt > 0 && electedAt == 0:
			electedAt = e.At
		case e.Kind == check.EventHandled && string(e.Node) == joined && workedAt == 0:
			workedAt = e.At
		case e.Kind == check.EventAcked && killedAt > 0 && electedAt == 0:
			acked++
		}
	}
	t.Logf("killed %v, led %v, worked %v, %d acked meanwhile", killedAt, electedAt, workedAt, acked)
	if electedAt-killedAt > 2*time.Second || acked == 0 || workedAt == 0 || workedAt-electedAt > 2*time.Second {
		t.Errorf("killed %v, led %v, worked %v, %d acked meanwhile", killedAt, electedAt, workedAt, acked)
	}
}
