package consensus

import (
	"testing"
	"time"
)

// Raft accepts no commands during a leadership transfer, and aborts the transfer only after its election timeout. Idle
// mode must not extend that timeout, and the leader must leave idle mode for the transfer.
func TestIdleLeaderResetsTimeoutForTransfer(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		lead := awaitLeader(t, time.Second, net.startCluster(3, 3)...)
		time.Sleep(idleHoldoff + 2*idleDelay) // Let the leader enter idle mode.
		r := lead.currentVoter().raft
		resting := r.ReloadableConfig()
		if err := lead.stop(); err != nil {
			t.Fatal(err)
		}
		stopping := r.ReloadableConfig()
		if resting.HeartbeatTimeout != idleHeartbeatTimeout || stopping.HeartbeatTimeout != electionTimeout || stopping.ElectionTimeout != electionTimeout {
			t.Errorf("the timeouts are %+v at rest, and %+v for the hand-over", resting, stopping)
		}
	})
}
