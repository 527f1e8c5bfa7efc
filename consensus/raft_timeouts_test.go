package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
)

// Overloaded voters, which have a non-zero Config.Slack, tolerate a leader that is silent for longer than the election
// timeout. They elect another one only if it is dead. Voters without slack elect another one immediately. A leader keeps
// its term if its own slack covers the silence, and is otherwise reelected.
func TestSlackExtendsElectionTimeout(t *testing.T) {
	for _, test := range []struct {
		name             string
		slack            time.Duration
		leaderSlack      time.Duration
		stays, keepsTerm bool
		recovery         time.Duration // there must be a leader within this time after the silence
	}{
		{"late", 2 * time.Second, 0, true, true, 500 * time.Millisecond},
		{"the lease expires", time.Millisecond, 2 * time.Second, true, false, 500 * time.Millisecond},
		{"in time", 0, 0, false, false, 5 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				net.slack, net.leaderSlack = test.slack, test.leaderSlack
				ms := net.startCluster(3, 3)
				first := awaitLeader(t, 5*time.Second, ms...)
				time.Sleep(idleTickInterval) // virtual time: all voters adjust their timeouts
				term := first.State().Term
				net.isolate(first, true)
				time.Sleep(1500 * time.Millisecond) // virtual time: the leader is cut off for this long
				net.isolate(first, false)
				if test.keepsTerm {
					time.Sleep(test.recovery) // virtual time: the leader must not step down meanwhile
					if !first.IsLeader() {
						t.Error("the leader has stepped down")
					}
				}
				for _, m := range ms[1:] { // The first node may find out later.
					awaitState(t, m, test.recovery, "led again", func(s *state.State) bool { return (s.Term == term) == test.keepsTerm })
				}
				if stays := ms[1].State().Leader == first.node.ID; stays != test.stays {
					t.Errorf("the same node leads: %t, want %t", stays, test.stays)
				}
				leader := awaitLeader(t, 5*time.Second, ms...)
				net.kill(leader)
				for _, m := range ms {
					if m != leader {
						awaitState(t, m, 10*time.Second, "led by another", func(s *state.State) bool { return s.Leader != leader.node.ID })
					}
				}
			})
		})
	}
}

// By itself, the library would take up to three times raftnode.OverloadedSilence.
func TestOverloadedVotersNoticeADeadLeaderOnTime(t *testing.T) {
	for range 10 {
		withTestNetwork(t, func(t *testing.T, net *testNetwork) {
			net.slack = time.Second
			ms := net.startCluster(3, 3)
			time.Sleep(idleTickInterval) // virtual time: all voters adjust their timeouts
			net.kill(ms[0])
			awaitLeader(t, raftnode.OverloadedSilence+time.Second, ms[1:]...)
		})
	}
}

// A voter with a short log campaigns, and hears from the winner of that term, which then dies. Only the third voter can win.
func TestCandidateForgetsADeadLeader(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 3)
		lead, stale, other := ms[0], ms[1], ms[2]
		header, term := headerOf(lead.Server()), lead.State().Term
		net.isolate(stale, true)
		mustPropose(t, lead, state.Create(tapAndSink))
		time.Sleep(5 * time.Millisecond) // virtual time: the other voter stores the entry
		net.kill(lead)
		stale.campaign()
		synctest.Wait()
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: header, Term: term + 1}
		stale.dispatchRequest(stale.ctx, lead.node.ID, raftnode.Request{To: stale.currentVoter().ID(), Append: heartbeat})
		if v := stale.currentVoter(); v.Term() != term+1 || v.Leader() == "" {
			t.Fatalf("the voter is in term %d with the leader %q, want term %d with a leader", v.Term(), v.Leader(), term+1)
		}
		net.blockDirection(stale, other, false)
		net.blockDirection(other, stale, false)
		awaitLeader(t, 5*time.Second, other)
	})
}

// To raft, the end of a freeze looks like this: no voter has responded for a while, and the lease has grown before its
// next check. Later raft steps down, and counts that as a contact with a leader.
func TestThawedLeaderAwaitsAMajority(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 3)
		lead := ms[0]
		if !lead.ConfirmedLeader() {
			t.Fatal("a leader whose followers respond is not confirmed")
		}
		net.isolate(lead, true)
		lead.ownSlack.Store(int64(time.Second))
		lead.serveStart(lead.ctx, lead.node.ID, 0) // makes raftLoop raise the level now
		awaitLeader(t, 2*time.Second, ms[1:]...)
		if !lead.IsLeader() || lead.ConfirmedLeader() {
			t.Errorf("beside its successor, IsLeader is %t and ConfirmedLeader %t; want true and false", lead.IsLeader(), lead.ConfirmedLeader())
		}
		time.Sleep(quorumTimeout + raftnode.OverloadedSilence) // virtual time: its last contact expires
		if lead.Quorum() {
			t.Errorf("it reports a quorum, and a contact %v ago", lead.Age())
		}
	})
}
