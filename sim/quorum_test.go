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
	"weir/sim/check"
)

// withoutQuorum starts the voters n1, n2 and n3, a sink, a worker and taps with n records. It kills n2 and n3 and then runs f.
func withoutQuorum(t *testing.T, taps []string, shared bool, n int, f func(l *lab, numbers *pool, sink *arrivals)) {
	t.Helper()
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.disks = t.TempDir()
		if shared {
			l.shared(0)
		}
		numbers, sink := &pool{partitions: []string{"x", "y"}, each: n / 2, shared: shared}, newArrivals()
		for _, id := range []string{"n1", "n2", "n3"} {
			l.start(id)
		}
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		for _, id := range taps {
			l.start(id, numbers.tap(id))
		}
		l.until("n1", "records and three voters", func(st api.Status) bool {
			return led(3)(st) && strings.Join(st.Voters, " ") == "n1 n2 n3" && sink.by("a") > 1000
		})
		l.kill("n2")
		l.kill("n3")
		l.until("n1", "no quorum", func(st api.Status) bool { return !st.Quorum })
		f(l, numbers, sink)
	})
}

// A tap's node starts again without a quorum. If no other node can have its partitions, the tap reads on from its position,
// and also under the next leader.
func TestTapStartsAgainWithoutAQuorum(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, shared := range []bool{false, true} {
		t.Run(fmt.Sprintf("shared %v", shared), func(t *testing.T) { tapStartsAgain(t, shared) })
	}
}

func tapStartsAgain(t *testing.T, shared bool) {
	const n = 20_000
	withoutQuorum(t, []string{"t1"}, shared, n, func(l *lab, numbers *pool, sink *arrivals) {
		l.kill("t1")
		time.Sleep(time.Second) // records in flight arrive
		before := sink.by("a")
		l.start("t1", numbers.tap("t1"))
		st := l.until("n1", "more records", func(api.Status) bool { return sink.by("a") > before+1000 })
		if p := st.Pipelines[0]; st.Quorum || p.State != "running" {
			t.Errorf("quorum %v, %s: %s", st.Quorum, p.State, p.Reason)
		}
		l.restart("n2")
		l.until("n1", "finished", finished)
		sink.check(t, n, false)
		if again := numbers.readBy("t1") - n; again > 1000 {
			t.Errorf("%d records were read again; opened at %v", again, numbers.opened)
		}
	})
}

// A tap reads without a leader under an old claim, because its node lost the newer one. It goes on when it learns of the
// newer claim.
func TestTapLearnsOfItsNewerClaim(t *testing.T) {
	tier.Slow(t)
	inLab(t, "tap -> sink", func(l *lab) {
		l.disks = t.TempDir()
		numbers, sink := &pool{partitions: []string{"x"}, each: 1_000_000}, newArrivals()
		sinks := node.Role{Name: "sink", Sink: sink}
		others := []string{"n1", "n2", "n3"}
		for _, id := range others {
			l.start(id)
		}
		l.start("s1", sinks)
		l.start("t1", numbers.tap("t1"))
		var number uint64
		claimed := func(st api.Status) bool {
			if !led(3)(st) || len(st.Pipelines[0].Taps) == 0 || st.Pipelines[0].Taps[0].Claim <= number {
				return false
			}
			number = st.Pipelines[0].Taps[0].Claim
			return true
		}
		l.until("n1", "a claim", claimed)
		time.Sleep(2 * time.Second) // the tap's node writes it to its data dir
		l.kill("t1")
		path := filepath.Join(l.disks, "t1", "log")
		old, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		l.restart("t1", numbers.tap("t1"))
		l.until("n1", "a newer claim", claimed)
		for _, id := range append(others, "s1", "t1") {
			l.kill(id)
		}
		if err := os.WriteFile(path, old, 0o600); err != nil { // as if the node had died before it learned of the claim
			t.Fatal(err)
		}
		numbers.reset = true // so that the partition is read from its start, with the newer claim
		l.restart("t1", numbers.tap("t1"))
		time.Sleep(5 * time.Second) // it reads without a leader
		for _, id := range others {
			l.restart(id)
		}
		l.restart("s1", sinks)
		l.until("n1", "a claim of the new start", claimed)
	})
}

// A partition that another node may read waits for a leader, and status says so.
func TestStatusSaysWhyATapWaits(t *testing.T) {
	tier.In(t, tier.E2E)
	withoutQuorum(t, []string{"t1", "t2"}, true, 1_000_000, func(l *lab, numbers *pool, sink *arrivals) {
		waits := func(why string) func(api.Status) bool {
			return func(st api.Status) bool {
				return st.Pipelines[0].State == "waiting" && strings.Contains(st.Pipelines[0].Reason, why)
			}
		}
		l.kill("t1")
		l.kill("t2")
		l.until("n1", "a role without a node", waits("no node of role tap answers"))
		l.start("t1", numbers.tap("t1"))
		l.until("n1", "why the tap does not read", waits("another node may read its shared partitions by now"))
	})
}

// Without a quorum a node does not drain if a role would have no node, or the cluster one voter less. Force makes it drain.
func TestDrainWithoutAQuorum(t *testing.T) {
	tier.In(t, tier.E2E)
	withoutQuorum(t, []string{"t1"}, false, 1_000_000, func(l *lab, numbers *pool, sink *arrivals) {
		for id, want := range map[string]string{
			"a1": "NO QUORUM (1/3 voters): without node a1 role a of pipeline p stops; ",
			"n1": "NO QUORUM (1/3 voters): without node n1 0 of 3 voters are left; ",
		} {
			for _, at := range []string{"n1", "a1"} {
				if _, err := l.nodes[at].Drain(context.Background(), api.Drain{Node: id}); err == nil || !strings.HasPrefix(err.Error(), want) {
					t.Errorf("drain %s through %s: %v, want %s", id, at, err, want)
				}
			}
		}
		if _, err := l.nodes["n1"].Drain(context.Background(), api.Drain{Node: "a1", Force: true}); err != nil {
			t.Errorf("forced: %v", err)
		}
		if err := <-l.nodes["a1"].done; err != nil {
			t.Error(err)
		}
		l.nodes["a1"].done <- nil // as kill expects
	})
}

// Nodes drain one after the other. The others have a quorum each time, down to the last one.
func TestDrainKeepsTheQuorum(t *testing.T) {
	inLab(t, "tap -> sink", func(l *lab) {
		l.disks = t.TempDir()
		ids := []string{"n1", "n2", "n3", "n4"}
		for _, id := range ids {
			l.start(id)
		}
		l.until("n1", "three voters", led(3))
		for i, id := range ids[:3] {
			if _, err := l.nodes[id].Drain(context.Background(), api.Drain{}); err != nil {
				t.Fatalf("drain %s: %v", id, err)
			}
			if err := <-l.nodes[id].done; err != nil {
				t.Error(err)
			}
			delete(l.nodes, id)
			for _, other := range ids[i+1:] {
				l.until(other, "a quorum without "+id, func(st api.Status) bool { return st.Quorum && len(st.VotersThere) > 0 })
			}
		}
	})
}

// Two voters drain at the same time, or one drains right after another died. The last one has a quorum.
func TestDrainInQuickSuccession(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct{ dies, leave, stays string }{
		{"", "n1 n2", "n3"}, {"", "n2 n3", "n1"}, {"", "n3 n1", "n2"}, {"n3", "n2", "n1"}, {"n1", "n2", "n3"},
	} {
		t.Run(fmt.Sprintf("%s dies, %s leave", c.dies, c.leave), func(t *testing.T) {
			inLab(t, "tap -> sink", func(l *lab) {
				l.disks = t.TempDir()
				for _, id := range []string{"n1", "n2", "n3"} {
					l.start(id)
				}
				l.until(c.stays, "three voters", led(3))
				if c.dies != "" {
					l.kill(c.dies)
					l.until(c.stays, "a leader that has noticed the death", func(st api.Status) bool {
						return st.Quorum && st.Leader != c.dies && dead(st, c.dies)
					})
				}
				for _, id := range strings.Fields(c.leave) {
					if _, err := l.nodes[id].Drain(context.Background(), api.Drain{}); err != nil {
						t.Fatalf("drain %s: %v", id, err)
					}
				}
				for _, id := range strings.Fields(c.leave) {
					if err := <-l.nodes[id].done; err != nil {
						t.Error(err)
					}
					delete(l.nodes, id)
				}
				l.until(c.stays, "one voter that leads", led(1))
			})
		})
	}
}

// A voter drains while gossip still calls a dead voter alive. The last one has a quorum.
func TestDrainBeforeDeathIsKnown(t *testing.T) {
	tier.Slow(t)
	for _, order := range []string{"n1 n2 n3", "n1 n3 n2", "n2 n1 n3", "n2 n3 n1", "n3 n1 n2", "n3 n2 n1"} {
		t.Run(order, func(t *testing.T) {
			ids := strings.Fields(order)
			dies, leaves, stays := ids[0], ids[1], ids[2]
			inLab(t, "tap -> sink", func(l *lab) {
				l.disks = t.TempDir()
				for _, id := range []string{"n1", "n2", "n3"} {
					l.start(id)
				}
				l.until(stays, "three voters", led(3))
				l.kill(dies)
				l.nodes[leaves].stop(nil)
				if err := <-l.nodes[leaves].done; err != nil {
					t.Error(err)
				}
				delete(l.nodes, leaves)
				l.until(stays, "one voter that leads", led(1))
			})
		})
	}
}

// A voter drains right after another one has started again without its data dir. That node answers, but its vote is gone.
func TestDrainBesideALostVote(t *testing.T) {
	inLab(t, "tap -> sink", func(l *lab) {
		l.disks = t.TempDir()
		for _, id := range []string{"n1", "n2", "n3"} {
			l.start(id)
		}
		l.until("n1", "three voters", led(3))
		time.Sleep(3 * time.Second) // virtual: gossip settles
		l.kill("n3")
		l.disks = t.TempDir()
		l.restart("n3")
		l.nodes["n2"].stop(nil)
		if err := <-l.nodes["n2"].done; err != nil {
			t.Error(err)
		}
		delete(l.nodes, "n2")
		l.until("n1", "a quorum without n2", func(st api.Status) bool { return st.Quorum && !slices.Contains(st.Voters, "n2") })
	})
}

// A worker joins while nobody leads. Records flow meanwhile, and the worker works soon after the next election.
func TestJoinWithoutLeader(t *testing.T) {
	tier.In(t, tier.E2E)
	s := builtin(t, "join-without-leader")
	r := Run(Config{Scenario: s, Seed: 1})
	held(t, r)
	joined := nodeName("work", len(s.nodeNames("work"))+1)
	var killed, led, worked time.Duration
	acked := 0 // records, while nobody leads
	for _, e := range r.History.All {
		switch {
		case e.Kind == check.EventKilled && killed == 0:
			killed = e.At
		case e.Kind == check.EventElected && killed > 0 && led == 0:
			led = e.At
		case e.Kind == check.EventHandled && string(e.Node) == joined && worked == 0:
			worked = e.At
		case e.Kind == check.EventAcked && killed > 0 && led == 0:
			acked++
		}
	}
	t.Logf("killed %v, led %v, worked %v, %d acked meanwhile", killed, led, worked, acked)
	if led-killed > 2*time.Second || acked == 0 || worked == 0 || worked-led > 2*time.Second {
		t.Errorf("killed %v, led %v, worked %v, %d acked meanwhile", killed, led, worked, acked)
	}
}
