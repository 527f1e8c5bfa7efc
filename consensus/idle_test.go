package consensus

import (
	"testing"
	"time"
)

// Raft accepts no commands during a leadership transfer, and aborts the transfer only after its election timeout, which
// is very long in idle mode.
func TestIdleLeaderResetsTimeoutForTransfer(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		lead := awaitLeader(t, time.Second, net.startCluster(3, 3)...)
		time.Sleep(idleHoldoff + 2*idleDelay) // Let the leader enter idle mode.
		r := lead.currentVoter().raft
		resting := r.ReloadableConfig().ElectionTimeout
		if err := lead.stop(); err != nil {
			t.Fatal(err)
		}
		if stopping := r.ReloadableConfig().ElectionTimeout; resting != idleHeartbeatTimeout || stopping != electionTimeout {
			t.Errorf("the timeout is %v at rest, and %v for the hand-over", resting, stopping)
		}
	})
}
