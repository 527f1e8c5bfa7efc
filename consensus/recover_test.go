package consensus

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/topology"
)

// recoverAt starts a new log on m, from the States of all surviving nodes.
func recoverAt(t *testing.T, m *testMember, left ...*testMember) {
	t.Helper()
	var states []*state.State
	for _, other := range append(left, m) {
		s, err := other.Newest()
		if err != nil {
			t.Fatal(err)
		}
		states = append(states, s)
	}
	if err := m.Recover(m.ctx, states...); err != nil {
		t.Fatalf("recover at %s: %v", m.node.ID, err)
	}
}

// Two of three voters are permanently lost. The new log can be started on any other node, whether or not it is a voter
// or has a disk. Nodes that come back follow the new log, even if they are a majority of the old voters.
func TestRecoverAfterQuorumLoss(t *testing.T) {
	for _, test := range []struct {
		name      string
		at, disks int
	}{{"at the voter", 1, 4}, {"at the voter without a disk", 1, 0}, {"where no voter is left", 4, 4}} {
		t.Run(test.name, func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				net.addStores(test.disks)
				ms := net.startCluster(5, 3)
				if err := ms[0].Propose(ms[0].ctx, state.Create(topology.Pipeline{Name: "p"})); err != nil {
					t.Fatal(err)
				}
				here, other := ms[test.at-1], ms[4]
				awaitState(t, here, time.Second, "with the pipeline", func(s *state.State) bool { return len(s.Pipelines) == 1 })
				gone := slices.DeleteFunc(slices.Clone(ms[:3]), func(m *testMember) bool { return m == here })
				if err := here.Recover(here.ctx, here.State()); !errors.Is(err, ErrQuorum) {
					t.Errorf("recover with a quorum: %v", err)
				}
				net.crash(gone...)
				time.Sleep(quorumTimeout + time.Second)
				before, start := here.State(), time.Now()
				recoverAt(t, here, other)
				if err := here.Propose(here.ctx, state.Create(topology.Pipeline{Name: "q"})); err != nil {
					t.Fatal(err)
				}
				follows := func(s *state.State) bool {
					return len(s.Pipelines) == 2 && s.Began > before.Index && s.LogID == before.LogID
				}
				awaitState(t, other, 5*time.Second, "with the new log", follows)
				t.Logf("all follow after %v", time.Since(start))
				if test.disks == 0 {
					return // The nodes that were down have kept nothing of the old log.
				}
				for i, m := range ms[:3] {
					if slices.Contains(gone, m) {
						ms[i] = net.restart(i + 1)
					}
				}
				for _, m := range ms[:3] {
					awaitState(t, m, 20*time.Second, "with the new log", follows)
				}
				time.Sleep(time.Second)
				for i, m := range ms[:3] {
					if m != here && m.HasVote() {
						t.Errorf("node %d still has its old vote", i+1)
					}
				}
				net.addVoter(here, ms[1])
				net.crash(here) // The node's disk must have the new log too.
				here = net.restart(test.at)
				awaitLeader(t, 5*time.Second, here, ms[1])
				awaitState(t, here, 5*time.Second, "with the new log", follows)
			})
		})
	}
}

// The old voters have a leader while a recovered log runs beside them. Neither side has the other in its roster or among
// its seeds, so no node finds the other log by chance. It is enough that one side's gossip shows the other's voters.
func TestOldLogEndsOnceItsVotersMeetTheNewOne(t *testing.T) {
	for _, observant := range []string{"old", "new"} {
		t.Run("gossip reaches the "+observant+" side", func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				ms := net.startCluster(5, 3)
				old, seed := ms[:4], ms[4]
				net.seeds = []string{seed.node.Addr}
				recovered := net.start(6)
				awaitState(t, recovered, 5*time.Second, "with the log", func(s *state.State) bool { return len(s.Voters) == 3 })
				net.crash(seed)
				net.isolate(recovered, true)
				awaitState(t, recovered, 2*quorumTimeout, "without a quorum", func(*state.State) bool { return !recovered.Quorum() })
				recoverAt(t, recovered)
				if err := recovered.Propose(recovered.ctx, state.Evict(false, "n1", "n2", "n3", "n4", "n5")); err != nil {
					t.Fatal(err)
				}
				// The recovered node may still query the nodes that it had chosen before their eviction.
				time.Sleep(time.Minute) // virtual time
				net.isolate(recovered, false)
				time.Sleep(time.Minute) // in which the logs could meet by chance
				if !old[0].IsLeader() || old[0].State().Began != 0 {
					t.Fatal("the old log has ended without gossip, so the test shows nothing")
				}

				voters := []topology.NodeID{"n1", "n2", "n3", "n6"}
				for _, m := range map[string][]*testMember{"old": old, "new": {recovered}}[observant] {
					m.gossipedVoters.Store(&voters)
				}
				deadline := time.Now().Add(2 * idleLogCheckInterval)
				for _, m := range old {
					awaitState(t, m, time.Until(deadline), "an observer of the new log", func(s *state.State) bool {
						return s.Began == recovered.State().Began && !m.HasVote()
					})
				}
			})
		})
	}
}

// After two concurrent recoveries, a single log remains.
func TestConcurrentRecoveriesConverge(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(5, 3)
		net.crash(ms[:2]...)
		time.Sleep(quorumTimeout + time.Second)
		done := make(chan error)
		for _, m := range ms[2:4] {
			go func() { done <- m.Recover(m.ctx, m.State()) }()
		}
		if err := errors.Join(<-done, <-done); err != nil {
			t.Fatal(err)
		}
		for start := time.Now(); ms[2].HasVote() == ms[3].HasVote(); time.Sleep(10 * time.Millisecond) {
			if time.Since(start) > 30*time.Second {
				t.Fatal("both lead a log of their own")
			}
		}
		lead := awaitLeader(t, time.Second, ms[2:]...)
		if err := lead.Propose(lead.ctx, state.Create(topology.Pipeline{Name: "q"})); err != nil {
			t.Fatal(err)
		}
		for _, m := range ms[2:] {
			s := awaitState(t, m, 10*time.Second, "with the log of "+string(lead.node.ID), func(s *state.State) bool { return len(s.Pipelines) == 1 })
			if m != lead && m.HasVote() || s.Leader != lead.node.ID {
				t.Errorf("%s stands: %v, has leader %s", m.node.ID, m.HasVote(), s.Leader)
			}
		}
	})
}

// The surviving voter has the last entry in its log, but does not know that it was committed.
func TestRecoverIncludesUncommittedEntries(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(3)
		ms := net.startCluster(3, 3)
		for i := range 3 {
			if err := ms[0].Propose(ms[0].ctx, state.Create(topology.Pipeline{Name: fmt.Sprint("p", i)})); err != nil {
				t.Fatal(err)
			}
		}
		for ms[2].currentVoter().LastIndex() < ms[0].currentVoter().LastIndex() {
			time.Sleep(time.Millisecond)
		}
		net.crash(ms...)
		m := net.restart(3)
		time.Sleep(quorumTimeout + time.Second)
		recoverAt(t, m)
		if s := m.State(); len(s.Pipelines) != 3 {
			t.Errorf("the new log has %d pipelines of 3", len(s.Pipelines))
		}
	})
}
