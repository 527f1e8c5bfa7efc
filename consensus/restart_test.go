package consensus

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/topology"
)

// addStores gives each of the first n nodes a store.
func (f *testNetwork) addStores(n int) {
	dir := f.t.TempDir()
	for i := 1; i <= n; i++ {
		id := testNode(i).ID
		f.stores[id] = filepath.Join(dir, string(id))
	}
}

// crash kills nodes simultaneously, and waits until they have stopped.
func (f *testNetwork) crash(ms ...*testMember) {
	f.t.Helper()
	for _, m := range ms {
		f.isolate(m, true)
	}
	var group sync.WaitGroup
	for _, m := range ms {
		group.Go(func() {
			if err := m.stop(); err != nil {
				f.t.Error(err)
			}
		})
	}
	group.Wait()
}

// restart starts node i again, reachable by all others.
func (f *testNetwork) restart(i int) *testMember {
	m := f.start(i)
	f.isolate(m, false)
	return m
}

func TestAllRestartInAnyOrder(t *testing.T) {
	for _, order := range [][]int{{1, 2, 3, 4}, {4, 3, 2, 1}, {2, 4, 1, 3}} {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				net.addStores(4)
				ms := net.startCluster(4, 3)
				if err := ms[0].Propose(ms[0].ctx, state.Create(topology.Pipeline{Name: "p"})); err != nil {
					t.Fatal(err)
				}
				before := ms[3].State() // The saved States lag by up to a second.
				net.crash(ms...)
				var again []*testMember
				for _, i := range order {
					m := net.restart(i)
					if s := m.State(); s.LogID != before.LogID {
						t.Errorf("%s begins with %+v", m.node.ID, s)
					}
					again = append(again, m)
					time.Sleep(3 * time.Second)
				}
				leader := awaitLeader(t, time.Second, again...)
				if err := leader.Propose(leader.ctx, state.Create(topology.Pipeline{Name: "q"})); err != nil {
					t.Fatal(err)
				}
				for _, m := range again {
					s := awaitState(t, m, 2*time.Second, "up to date", func(s *state.State) bool { return len(s.Pipelines) == 2 })
					if s.LogID != before.LogID || !slices.Equal(s.Servers, before.Servers) || s.Term <= before.Term {
						t.Errorf("%s has log %x, servers %v, term %d, before %x, %v, %d", m.node.ID,
							s.LogID, s.Servers, s.Term, before.LogID, before.Servers, before.Term)
					}
				}
			})
		})
	}
}

// A node that is killed while it bootstraps a cluster does not create a second one after its restart.
func TestCrashDuringBootstrapCreatesNoSecondCluster(t *testing.T) {
	for _, after := range []time.Duration{0, time.Millisecond, 10 * time.Millisecond, time.Second} {
		withTestNetwork(t, func(t *testing.T, net *testNetwork) {
			net.addStores(1)
			m := net.start(1)
			time.Sleep(after)
			var log uint64
			if s := m.State(); s != nil {
				log = s.LogID
			}
			net.crash(m)
			m = awaitLeader(t, 2*time.Second, net.restart(1))
			if got := m.State().LogID; log != 0 && got != log {
				t.Errorf("killed after %v: log %x became %x", after, log, got)
			}
		})
	}
}

// A node that is killed between the two writes of the bootstrap completes it after its restart.
func TestPartialBootstrapCompletesAfterRestart(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(1)
		s := openTestStore(t, net.stores[testNode(1).ID], nil).file
		if err := errors.Join(s.SetServerID("n1/abc"), s.SetUint64([]byte(logstore.KeyTerm), 1), s.Close()); err != nil {
			t.Fatal(err)
		}
		m := awaitLeader(t, 2*time.Second, net.start(1))
		if id, err := m.store.ServerID(); id != "n1/abc" || err != nil {
			t.Errorf("it votes as %s, %v", id, err)
		}
	})
}

// A voter that was removed while it was down deletes its raft state, and can be promoted again.
func TestVoterReplacedWhileDown(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(4)
		ms := net.startCluster(4, 3)
		lead, away := ms[0], ms[2]
		old, _ := lead.State().Server(away.node.ID)
		net.crash(away)
		net.addVoter(lead, ms[3])
		if err := lead.RemoveVoter(lead.ctx, away.node.ID, lead.State().ConfigIndex); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // Let raft's last RPC to the removed server get lost.
		away = net.restart(3)
		time.Sleep(2 * time.Second)
		if id, err := away.store.ServerID(); id != "" || err != nil {
			t.Errorf("its store still holds the vote of %s, %v", id, err)
		}
		net.addVoter(lead, away)
		if s, ok := lead.State().Server(away.node.ID); !ok || s == old {
			t.Errorf("it votes as %s, before as %s", s, old)
		}
	})
}

// A voter whose disk fails stops, and does not claim to have voted.
func TestVoterStopsOnDiskFailure(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(3)
		ms := net.startCluster(3, 3)
		bad := ms[1]
		bad.diskFull.Store(true)
		_ = bad.Save() // fails the store
		bad.diskFull.Store(false)
		if err := bad.store.Set([]byte("LastVoteTerm"), nil); err == nil {
			t.Error("a vote was written to a store that failed")
		}
		time.Sleep(time.Second)
		if err := bad.stop(); err == nil {
			t.Error("the node ended without an error")
		}
		net.mu.Lock()
		delete(net.members, bad.node.ID)
		net.mu.Unlock()
		leader := awaitLeader(t, 2*time.Second, ms[0], ms[2])
		if err := leader.Propose(leader.ctx, state.Create(topology.Pipeline{Name: "p"})); err != nil {
			t.Error(err)
		}
	})
}

// A snapshot keeps the log short. After a restart, the State is rebuilt from the snapshot and the log.
func TestRestartFromASnapshot(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(1)
		m := awaitLeader(t, 2*time.Second, net.start(1))
		for i := range entriesForSnapshot {
			n := testNode(2)
			n.Boot = uint64(i + 1)
			if err := m.Propose(m.ctx, state.Admit(n)); err != nil {
				t.Fatal(err)
			}
		}
		if err := m.currentVoter().Snapshot(); err != nil && err != raft.ErrNothingNewToSnapshot {
			t.Fatal(err)
		}
		before := m.State()
		first, _ := m.store.FirstIndex()
		if first == 1 {
			t.Error("the log was not shortened")
		}
		net.crash(m)
		m = awaitLeader(t, 2*time.Second, net.restart(1))
		if d := cmp.Diff(before.Roster, m.State().Roster); d != "" {
			t.Error(d)
		}
	})
}

// All nodes are killed when only the leader has the entry that promotes a second node. No leader can be elected without
// that node, so it must keep its raft server however long it has to wait.
func TestCrashDuringPromotion(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(2)
		ms := net.startCluster(2, 1)
		id := addLearner(t, ms[0], ms[1])
		net.crash(ms[1])
		net.handlers.Go(func() { _, _ = ms[0].currentVoter().Promote(id, 0) })
		synctest.Wait()
		net.crash(ms[0])
		second := net.restart(2)
		time.Sleep(2 * raftnode.UnusedTimeout)
		awaitLeader(t, 5*time.Second, net.restart(1), second)
	})
}

// The node that bootstrapped the cluster has been removed from the voters. It is killed while it is being promoted
// again and its new log is still empty. It must not bootstrap another cluster.
func TestFirstNodeWithEmptyLogDoesNotBootstrapAgain(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(2)
		ms := net.startCluster(2, 2)
		first, lead := ms[0], ms[1]
		if err := first.TransferLeadership(first.ctx, lead.node.ID); err != nil {
			t.Fatal(err)
		}
		awaitLeader(t, 2*time.Second, lead)
		if err := lead.RemoveVoter(lead.ctx, first.node.ID, lead.State().ConfigIndex); err != nil {
			t.Fatal(err)
		}
		time.Sleep(raftnode.UnusedTimeout)
		if _, _, err := lead.requestStart(lead.ctx, first.node.ID); err != nil {
			t.Fatal(err)
		}
		net.crash(first)
		first = net.restart(1)
		synctest.Wait()
		if v := first.currentVoter(); v == nil || v.LastIndex() > 0 {
			t.Fatal("it has not taken up its empty vote")
		}
		time.Sleep(2 * raftnode.UnusedTimeout)
		if first.HasVote() {
			t.Error("it keeps a vote that the leader does not ask for")
		}
	})
}

// No run lasts until raft first checks the size of its log.
func TestShortRunsCompactTheLog(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(1)
		const pipelinesPerRun, maxEntries = 2, 80
		for run := range 12 {
			m := awaitLeader(t, time.Second, net.restart(1))
			first, _ := m.store.FirstIndex()
			if entries := m.currentVoter().LastIndex() - first; entries > maxEntries {
				t.Fatalf("run %d starts with %d entries, want at most %d", run, entries, maxEntries)
			}
			if got := len(m.State().Pipelines); got != run*pipelinesPerRun {
				t.Fatalf("run %d starts with %d pipelines, want %d", run, got, run*pipelinesPerRun)
			}
			for i := range pipelinesPerRun {
				mustPropose(t, m, state.Create(topology.Pipeline{Name: fmt.Sprintf("p%d-%d", run, i)}))
			}
			mustPropose(t, m, slices.Repeat([]state.Command{state.Admit(m.node)}, 10)...)
			if err := m.stop(); err != nil {
				t.Fatal(err)
			}
		}
	})
}
