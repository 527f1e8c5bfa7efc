package consensus

import (
	"testing"
	"time"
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
				time.Sleep(1500 * time.Millisecond)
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
