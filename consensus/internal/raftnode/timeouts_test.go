package raftnode

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

func (f *testFollower) raftConfig() raft.Config { return f.internals.config.Load().(raft.Config) }

func TestTimeoutsAreLoweredOnlyWithALeader(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		expect := func(when string, overloaded bool, want timeoutLevel) {
			f.setTimeouts(overloaded, false)
			if c := f.raftConfig(); c.LeaderLeaseTimeout != want.silence || c.ElectionTimeout != want.election {
				f.t.Errorf("%s: the timeouts are %v and %v, want %v", when, c.LeaderLeaseTimeout, c.ElectionTimeout, want)
			}
		}
		expect("at first", false, normalTimeouts)
		expect("overloaded", true, overloadedTimeouts)
		expect("recovered, without a leader", false, overloadedTimeouts)
		f.appendThreeVoters()
		expect("recovered, with a leader", false, normalTimeouts)
	})
}

func TestCompactionSettingsLeaveTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lead := startScriptedLeader(t, agreeablePeers)
		lead.setTimeouts(true, false)
		want := lead.raftConfig()
		want.SnapshotThreshold, want.TrailingLogs = 7, 3
		if err := lead.setCompaction(compactionPolicy{7, 3}); err != nil {
			t.Fatal(err)
		}
		if got := lead.raftConfig(); got != want || got.LeaderLeaseTimeout != overloadedTimeouts.silence {
			t.Errorf("got %+v, want %+v with the long lease", got, want)
		}
	})
}

// Raft accepts no commands during a leadership transfer, and aborts the transfer only after its election timeout. Idle
// mode must not extend that timeout, and the leader must leave idle mode for the transfer.
func TestIdleLeaderResetsTimeoutForTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lead := startScriptedLeader(t, agreeablePeers)
		lead.setTimeouts(false, true)
		if got := lead.raftConfig().HeartbeatTimeout; got != idleHeartbeatTimeout {
			t.Errorf("the idle heartbeat timeout is %v, want %v", got, idleHeartbeatTimeout)
		}
		lead.TryTransferLeadership()
		if c := lead.raftConfig(); c.HeartbeatTimeout != ElectionTimeout || c.ElectionTimeout != ElectionTimeout {
			t.Errorf("the timeouts for the transfer are %v and %v, want %v", c.HeartbeatTimeout, c.ElectionTimeout, ElectionTimeout)
		}
	})
}
