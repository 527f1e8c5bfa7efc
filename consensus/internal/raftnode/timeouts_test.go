package raftnode

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"weir/internal/base/rto"
)

func (f *testFollower) raftConfig() raft.Config { return f.internals.config.Load().(raft.Config) }

func TestTimeoutsAreLoweredOnlyWithALeader(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		expect := func(when string, overloaded bool, want timeouts) {
			f.adaptTimeouts(overloaded, false)
			if c := f.raftConfig(); c.LeaderLeaseTimeout != want.lease || c.ElectionTimeout != want.election {
				f.t.Errorf("%s: the timeouts are %v and %v, want %v", when, c.LeaderLeaseTimeout, c.ElectionTimeout, want)
			}
		}
		expect("at first", false, conditions{}.timeouts())
		expect("overloaded", true, conditions{overloaded: true}.timeouts())
		expect("recovered, without a leader", false, conditions{overloaded: true}.timeouts())
		f.appendThreeVoters()
		expect("recovered, with a leader", false, conditions{}.timeouts())
	})
}

func TestCompactionSettingsLeaveTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lead := startScriptedLeader(t, agreeablePeers)
		lead.adaptTimeouts(true, false)
		want := lead.raftConfig()
		want.SnapshotThreshold, want.TrailingLogs = 7, 3
		if err := lead.setCompaction(compactionPolicy{7, 3}); err != nil {
			t.Fatal(err)
		}
		if got := lead.raftConfig(); got != want || got.LeaderLeaseTimeout != OverloadedSilence {
			t.Errorf("got %+v, want %+v with the long lease", got, want)
		}
	})
}

// Raft accepts no commands during a leadership transfer, and aborts the transfer only after its election timeout. Idle
// mode must not extend that timeout, and the leader must leave idle mode for the transfer.
func TestIdleLeaderResetsTimeoutForTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lead := startScriptedLeader(t, agreeablePeers)
		lead.adaptTimeouts(false, true)
		if got := lead.raftConfig().HeartbeatTimeout; got != idleHeartbeatTimeout {
			t.Errorf("the idle heartbeat timeout is %v, want %v", got, idleHeartbeatTimeout)
		}
		lead.TryTransferLeadership()
		if c := lead.raftConfig(); c.HeartbeatTimeout != ElectionTimeout || c.ElectionTimeout != ElectionTimeout {
			t.Errorf("the timeouts for the transfer are %v and %v, want %v", c.HeartbeatTimeout, c.ElectionTimeout, ElectionTimeout)
		}
	})
}

func TestTimeoutsFollowConditions(t *testing.T) {
	const ms = time.Millisecond
	far, slow := rto.Latency{RoundTrip: 600 * ms}, rto.Latency{Write: 325 * ms}
	for name, test := range map[string]struct {
		conditions conditions
		want       timeouts
	}{
		"quick":                 {conditions{}, timeouts{300 * ms, 300 * ms, 300 * ms}},
		"a far leader":          {conditions{leader: far, servers: far}, timeouts{1300 * ms, 1300 * ms, 1300 * ms}},
		"another far voter":     {conditions{servers: far}, timeouts{300 * ms, 1300 * ms, 1300 * ms}},
		"slow disks":            {conditions{leader: slow, servers: slow}, timeouts{300 * ms, 900 * ms, 2100 * ms}},
		"only elections double": {conditions{failedTerms: 2}, timeouts{300 * ms, 300 * ms, 1200 * ms}},
		"the limit":             {conditions{failedTerms: 99}, timeouts{300 * ms, 300 * ms, 10 * time.Second}},
		"overloaded and slow":   {conditions{servers: slow, overloaded: true}, timeouts{3500 * ms, 3500 * ms, 2100 * ms}},
	} {
		if got := test.conditions.timeouts(); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// Voters of earlier releases do not report their write latency.
func TestElectionOutlastsUnreportedSlowness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const voteTime = 2 * time.Second
		defer time.Sleep(voteTime) // virtual time, in which the last votes end
		f := startScriptedVoter(t, "", func(req Request) Response {
			if req.Vote != nil {
				time.Sleep(voteTime)
			}
			return agreeablePeers(req)
		}, nil)
		defer f.Close()
		f.appendThreeVoters()
		for ; !f.IsLeader(); time.Sleep(timeoutStep) {
			if f.adaptTimeouts(false, false); f.Term() > 5 {
				t.Fatalf("no leader in term %d, with the timeouts %v", f.Term(), f.timeouts)
			}
		}
		if f.adaptTimeouts(false, false); f.timeouts.election != ElectionTimeout {
			t.Errorf("the leader keeps an election timeout of %v, want %v", f.timeouts.election, ElectionTimeout)
		}
	})
}

func TestVoteIsNoContactWithALeader(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		f.appendThreeVoters()
		time.Sleep(time.Minute) // virtual time
		if granted, age := f.grantsVote("n3/a", 2, 1, 1), time.Since(f.LastContact()); !granted || age != time.Minute {
			f.t.Errorf("granted is %t, and the last contact was %v ago; want true and 1m", granted, age)
		}
	})
}
