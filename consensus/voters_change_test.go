package consensus

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-metrics"
	"github.com/hashicorp/raft"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/topology"
)

// Raft's built-in leadership transfer would reject all entries until its last RPC to the dead voter had returned.
func TestTransferToDeadVoterDoesNotBlock(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		lead, dead := ms[0], ms[2]
		net.kill(dead)
		for i := range 5 {
			start, done := time.Now(), make(chan error, 1)
			go func() { done <- lead.TransferLeadership(lead.ctx, dead.node.ID) }()
			time.Sleep(50 * time.Millisecond)
			proposed := time.Now()
			if err := lead.Propose(lead.ctx, state.Create(topology.Pipeline{Name: string(rune('a' + i))})); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(proposed); took > 100*time.Millisecond {
				t.Errorf("a command takes %v while leadership is handed over", took)
			}
			if err := <-done; err == nil || !strings.Contains(err.Error(), "does not catch up") {
				t.Errorf("hand over to a dead voter: %v", err)
			}
			if took := time.Since(start); took > raftnode.RPCTimeout+raftnode.AwaitTransfer.Base {
				t.Errorf("the hand-over is given up after %v", took)
			}
		}
		if err := lead.TransferLeadership(lead.ctx, ms[1].node.ID); err != nil {
			t.Fatal(err)
		}
		awaitLeader(t, time.Second, ms[1])
	})
}

// A leader is killed while it adds a voter. The survivors have different configurations, and the candidate is missing
// from the older one.
func TestElectionWithDivergentConfigurations(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 2)
		lead, old, added := ms[0], ms[1], ms[2]
		id, _, err := lead.requestStart(lead.ctx, added.node.ID)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := lead.currentVoter().AddLearner(id, 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		net.blockDirection(lead, old, true)
		promotion, err := lead.currentVoter().Promote(id, 0)
		if err != nil {
			t.Fatal(err)
		}
		awaitState(t, added, time.Second, "with its own vote", func(s *state.State) bool { return s.IsVoter(added.node.ID) })
		// Only the log matters to an election. The isolated voter may have got the newer State by watching another node.
		if last := old.currentVoter().LastIndex(); last >= promotion {
			t.Fatalf("the isolated voter's log ends at %d, want it to lack the promotion at %d", last, promotion)
		}
		net.kill(lead)
		if next := awaitLeader(t, 2*time.Second, old, added); next != added {
			t.Errorf("%s leads, and lacks the last entry", next.node.ID)
		}
	})
}

// sendRemovalEntry sends a voter the entry that removes it, and returns the response. RemoveServer cannot be used,
// because raft does not always send that entry to the server being removed.
func sendRemovalEntry(t *testing.T, leader, removed *testMember, committed bool) raftnode.Response {
	t.Helper()
	lead, id := leader.currentVoter(), removed.currentVoter().ID()
	var rest []raft.Server
	for _, s := range leader.State().Servers {
		if s != id {
			rest = append(rest, raft.Server{ID: raft.ServerID(s), Address: raft.ServerAddress(s)})
		}
	}
	last, term := lead.LastIndex(), lead.Term()
	return removed.dispatchRequest(removed.ctx, leader.node.ID, raftnode.Request{To: id, Append: &raft.AppendEntriesRequest{
		RPCHeader: headerOf(lead.ID()),
		Term:      term, PrevLogEntry: last, PrevLogTerm: term, LeaderCommitIndex: last + uint64(boolToInt(committed)),
		Entries: []*raft.Log{{Index: last + 1, Term: term, Type: raft.LogConfiguration,
			Data: raft.EncodeConfiguration(raft.Configuration{Servers: rest})}},
	}})
}

// The leader removes a voter, and dies when it has sent the entry only to that voter. The others need its vote.
func TestRemovedVoterStillHelpsElectLeader(t *testing.T) {
	for _, voters := range []int{3, 4} {
		withTestNetwork(t, func(t *testing.T, net *testNetwork) {
			ms := net.startCluster(voters, voters)
			lead, gone := ms[0], ms[1]
			sendRemovalEntry(t, lead, gone, false)
			net.kill(lead)
			next := awaitLeader(t, 3*time.Second, ms[1:]...)
			mustPropose(t, next, state.Create(topology.Pipeline{Name: "p"}))
			if !gone.HasVote() || !next.State().IsVoter(gone.node.ID) {
				t.Errorf("it has no vote, of %v", next.State().Voters)
			}
		})
	}
}

// A server that is added again must get past the entry that once removed it.
func TestVoterStoresOnlyCommittedRemoval(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 3)
		gone := ms[1]
		server := gone.currentVoter()
		last := server.LastIndex()
		for _, committed := range []bool{false, true} {
			out := sendRemovalEntry(t, ms[0], gone, committed)
			// A server stops when it applies its own removal, which may be before it has responded.
			accepted := out.Append != nil && out.Append.Success || out.Err == "this node has stopped"
			if stored := server.LastIndex() > last; accepted != committed || stored != committed {
				t.Errorf("the removal is committed: %t; got %+v, and the server has stored it: %t", committed, out, stored)
			}
		}
	})
}

// One of three voters is down. The leader dies for good while it replaces that voter, which then returns. If the leader
// had begun by removing it, the other voter would now need the leader's vote.
func TestReplacedVoterReturnsAfterLeaderDies(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		lead, other, away, added := ms[0], ms[1], ms[2], ms[3]
		net.isolate(away, true)
		addLearner(t, lead, added)
		// The leader dies once the other voter has received the first change of the voters.
		writes := 0
		onWrite := func() {
			if writes++; writes == 2 { // The first entry lists the learner again.
				net.isolate(lead, true)
			}
		}
		other.beforeWrite.Store(&onWrite)
		if _, err := lead.AddVoters(lead.ctx, []topology.NodeID{added.node.ID}, lead.State().ConfigIndex); err == nil {
			t.Fatal("the leader has finished the change")
		}
		other.beforeWrite.Store(nil)
		net.isolate(away, false)
		net.kill(lead)
		awaitLeader(t, 5*time.Second, other, away, added)
	})
}

// A node that dies before it has caught up is not promoted, so the quorum is unaffected.
func TestNodeWithoutLogIsNotPromoted(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 1)
		lead, dead := ms[0], ms[3]
		awaitState(t, dead, 5*time.Second, "watching", func(s *state.State) bool { return s.IsVoter(lead.node.ID) })
		id, _, err := lead.requestStart(lead.ctx, dead.node.ID)
		if err != nil {
			t.Fatal(err)
		}
		net.kill(dead)
		// The node has started raft, and then died.
		if _, err := lead.currentVoter().AddLearner(id, 0); err != nil {
			t.Fatal(err)
		}
		awaitState(t, lead, time.Second, "teaching", func(s *state.State) bool { return s.ConfigIndex > 1 })
		lags, err := lead.AddVoters(lead.ctx, []topology.NodeID{ms[1].node.ID, dead.node.ID}, lead.State().ConfigIndex)
		if err == nil || lags != dead.node.ID {
			t.Errorf("add a dead voter: %v, %v", lags, err)
		}
		if s := lead.State(); len(s.Voters) != 1 || !lead.Quorum() {
			t.Errorf("voters %v, quorum %v after the attempt", s.Voters, lead.Quorum())
		}
		if _, err := lead.AddVoters(lead.ctx, []topology.NodeID{ms[1].node.ID, ms[2].node.ID}, lead.State().ConfigIndex); err != nil {
			t.Fatal(err)
		}
		last := lead.State().ConfigIndex
		if index, err := lead.currentVoter().RemoveStaleLearners(nil, last); index != last || len(lead.State().Voters) != 3 {
			t.Errorf("voters %v, and a learner was left: %t (%v); want only the three that live", lead.State().Voters, index != last, err)
		}
	})
}

// stallingMetricsSink stalls a leader right after it has dispatched an entry. Raft's metrics are the only hook at that
// point.
type stallingMetricsSink struct{ metrics.BlackholeSink }

func (*stallingMetricsSink) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if key[len(key)-1] == "dispatchLog" {
		time.Sleep(10 * time.Millisecond)
	}
}

// The new voter acks its promotion before raft has started to count its acks. With another voter dead, the promotion
// commits only if a later entry follows.
func TestPromotionCommitsAfterEarlyAck(t *testing.T) {
	_, _ = metrics.NewGlobal(&metrics.Config{FilterDefault: true}, new(stallingMetricsSink)) // cannot fail
	defer metrics.NewGlobal(&metrics.Config{}, new(metrics.BlackholeSink))
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(4, 3)
		lead, slow, next := ms[0], ms[1], ms[3].node.ID
		net.kill(ms[2])
		id, _, err := lead.requestStart(lead.ctx, next)
		if err != nil {
			t.Fatal(err)
		}
		v := lead.currentVoter()
		if _, err := v.AddLearner(id, 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)              // Let it receive the log.
		net.blockDirection(lead, slow, true) // Otherwise the old voters commit the entry while the leader is stalled.
		net.handlers.Go(func() { _, _ = v.Promote(id, 0) })
		time.Sleep(20 * time.Millisecond)
		net.blockDirection(lead, slow, false)
		awaitState(t, lead, 5*time.Second, "with a fourth voter", func(s *state.State) bool { return s.IsVoter(next) })
	})
}

// A leaving node that has checked that it is not a voter exits a moment later. If it were promoted in between, its exit
// could cost the quorum.
func TestLeavingNodeIsNotPromoted(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(2, 1)
		lead, leaver := ms[0], ms[1]
		leaver.leaving.Store(true)
		_, err := lead.AddVoters(lead.ctx, []topology.NodeID{leaver.node.ID}, lead.State().ConfigIndex)
		if err == nil || !strings.Contains(err.Error(), "it is leaving") {
			t.Errorf("AddVoters: got %v, want a refusal", err)
		}
		net.kill(leaver)
		if err := lead.Propose(lead.ctx, state.Create(topology.Pipeline{Name: "p"})); err != nil {
			t.Errorf("the quorum has gone with the node: %v", err)
		}
	})
}
