package consensus

import (
	"testing"
	"time"
)

// Raft takes no command while it hands leadership over, and gives that up only after its election timeout.
func TestLeaderAtRestHandsOverInTime(t *testing.T) {
	bubble(t, func(t *testing.T, net *fabric) {
		lead := awaitLeader(t, time.Second, net.cluster(3, 3)...)
		time.Sleep(restShy + 2*restAfter) // virtual
		r := lead.vote().raft
		resting := r.ReloadableConfig().ElectionTimeout
		if err := lead.stop(); err != nil {
			t.Fatal(err)
		}
		if stopping := r.ReloadableConfig().ElectionTimeout; resting != restTimeout || stopping != electionTimeout {
			t.Errorf("the timeout is %v at rest, and %v for the hand-over", resting, stopping)
		}
	})
}
