package consensus

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/internal/base/wait"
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
					awaitState(t, m, test.recovery, "led again", func(s *State) bool { return (s.Term == term) == test.keepsTerm })
				}
				if stays := ms[1].State().Leader == first.node.ID; stays != test.stays {
					t.Errorf("the same node leads: %t, want %t", stays, test.stays)
				}
				leader := awaitLeader(t, 5*time.Second, ms...)
				net.kill(leader)
				for _, m := range ms {
					if m != leader {
						awaitState(t, m, 10*time.Second, "led by another", func(s *State) bool { return s.Leader != leader.node.ID })
					}
				}
			})
		})
	}
}

func currentRaftConfig(m *testMember) raft.Config {
	return m.currentVoter().internals.config.Load().(raft.Config)
}

func TestTimeoutsAreLoweredOnlyWithALeader(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 3)
		m := ms[2]
		expect := func(when string, want timeoutLevel) {
			t.Helper()
			time.Sleep(10 * time.Second) // virtual time: the voters notice the change
			if c := currentRaftConfig(m); c.LeaderLeaseTimeout != want.silence || c.ElectionTimeout != want.election {
				t.Errorf("%s: the timeouts are %v and %v, want %v", when, c.LeaderLeaseTimeout, c.ElectionTimeout, want)
			}
		}
		m.ownSlack.Store(int64(minOverloadSlack - 1))
		expect("slightly late", normalTimeouts)
		m.ownSlack.Store(int64(minOverloadSlack))
		net.isolate(m, true)
		expect("overloaded", overloadedTimeouts)
		m.ownSlack.Store(0)
		expect("recovered, without a leader", overloadedTimeouts)
		net.isolate(m, false)
		expect("recovered, with a leader", normalTimeouts)
	})
}

// By itself, the library would take up to three times overloadedTimeouts.silence.
func TestOverloadedVotersNoticeADeadLeaderOnTime(t *testing.T) {
	for range 10 {
		withTestNetwork(t, func(t *testing.T, net *testNetwork) {
			net.slack = time.Second
			ms := net.startCluster(3, 3)
			time.Sleep(idleTickInterval) // virtual time: all voters adjust their timeouts
			net.kill(ms[0])
			awaitLeader(t, overloadedTimeouts.silence+time.Second, ms[1:]...)
		})
	}
}

// Of two equally good pre-votes that cross, exactly one is granted.
func TestCrossedPreVotes(t *testing.T) {
	request := func(id string, lastIndex uint64) *raft.RequestPreVoteRequest {
		return &raft.RequestPreVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte(id)}, Term: 3, LastLogTerm: 2, LastLogIndex: lastIndex}
	}
	for _, test := range []struct {
		rival     string
		lastIndex uint64
		wins      bool
	}{{"n3/c", 10, true}, {"n1/a", 10, false}, {"n3/c", 11, false}} {
		synctest.Test(t, func(t *testing.T) {
			peers := &pipeNet{served: make(chan net.Conn, 1)}
			tr := newRaftTransport(t.Context(), peers, "n2/b", func() time.Duration { return 0 })
			go tr.RequestPreVote(raft.ServerID(test.rival), "", request("n2/b", 10), new(raft.RequestPreVoteResponse))
			synctest.Wait()
			theirs := request(test.rival, test.lastIndex)
			if got := tr.winsPreVoteTie(theirs); got != test.wins {
				t.Errorf("%+v: got %t while the own request is pending", test, got)
			}
			tr.Close()
			synctest.Wait()
			if tr.winsPreVoteTie(theirs) {
				t.Errorf("%+v: the rival loses although the own request has ended", test)
			}
		})
	}
}

// A voter with a short log campaigns, and hears from the winner of that term, which then dies. Only the third voter can win.
func TestCandidateForgetsADeadLeader(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(3, 3)
		lead, stale, other := ms[0], ms[1], ms[2]
		header, term := lead.currentVoter().transport.timeoutNowRequest().RPCHeader, lead.State().Term
		net.isolate(stale, true)
		mustPropose(t, lead, Create(tapAndSink))
		time.Sleep(5 * time.Millisecond) // virtual time: the other voter stores the entry
		net.kill(lead)
		stale.currentVoter().campaign()
		synctest.Wait()
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: header, Term: term + 1}
		stale.dispatchRequest(stale.ctx, lead.node.ID, raftRequest{To: stale.currentVoter().id, Append: heartbeat})
		if v := stale.currentVoter(); v.raft.State() != raft.Candidate || v.leaderID() == "" {
			t.Fatalf("the voter is a %v with the leader %q, want a candidate with a leader", v.raft.State(), v.leaderID())
		}
		net.blockDirection(stale, other, false)
		net.blockDirection(other, stale, false)
		awaitLeader(t, 5*time.Second, other)
	})
}

func TestCompactionSettingsLeaveTheLease(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.slack = time.Second
		lead := net.startCluster(3, 3)[0]
		want := currentRaftConfig(lead)
		want.SnapshotThreshold, want.TrailingLogs = 7, 3
		time.Sleep(time.Millisecond) // virtual time: raftLoop is waiting, so this goroutine may store a configuration
		if err := lead.currentVoter().setCompaction(compactionPolicy{7, 3}); err != nil {
			t.Fatal(err)
		}
		if got := currentRaftConfig(lead); got != want || got.LeaderLeaseTimeout != overloadedTimeouts.silence {
			t.Errorf("got %+v, want %+v with the long lease", got, want)
		}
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
		wait.Notify(lead.currentVoter().transport.idleEnded) // makes raftLoop raise the level now
		awaitLeader(t, 2*time.Second, ms[1:]...)
		if !lead.IsLeader() || lead.ConfirmedLeader() {
			t.Errorf("beside its successor, IsLeader is %t and ConfirmedLeader %t; want true and false", lead.IsLeader(), lead.ConfirmedLeader())
		}
		time.Sleep(quorumTimeout + overloadedTimeouts.silence) // virtual time: its last contact expires
		if lead.Quorum() {
			t.Errorf("it reports a quorum, and a contact %v ago", lead.Age())
		}
	})
}
