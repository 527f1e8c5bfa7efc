package consensus

import (
	"testing"
	"time"

	"weir/consensus/state"
)

func TestLeaderEntersAndLeavesIdleMode(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		lead := net.startCluster(3, 3)[0]
		awaitState(t, lead, 15*time.Second, "idle", func(*state.State) bool { return lead.isRaftIdle() })
		mustPropose(t, lead, state.Create(tapAndSink))
		if lead.isRaftIdle() {
			t.Error("the leader is idle right after a commit")
		}
	})
}
