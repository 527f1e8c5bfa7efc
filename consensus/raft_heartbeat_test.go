package consensus

import (
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/tier"
)

// n1 leads n2 and n3 for ten minutes. Its commands come in bursts, so that the cluster also enters and leaves idle mode.
func TestSlowFollowerKeepsLeader(t *testing.T) {
	tier.Slow(t)
	const slowWrite = 2 * 2 * time.Second // bbolt syncs twice
	for name, otherIsDead := range map[string]bool{"the other follower is healthy": false, "the other follower is dead": true} {
		t.Run(name, func(t *testing.T) {
			withTestNetwork(t, func(t *testing.T, net *testNetwork) {
				ms := net.startCluster(3, 3)
				defer clearDiskDelays(ms)
				leader, slow, term := ms[0], ms[1], ms[0].State().Term
				slow.diskDelay.Store(int64(slowWrite))
				if otherIsDead {
					net.kill(ms[2])
				}
				failures := 0
				for start := time.Now(); time.Since(start) < 10*time.Minute; time.Sleep(30 * time.Second) {
					for range 3 {
						if leader.Propose(leader.ctx, state.Admit(leader.node)) != nil || !slow.Quorum() {
							failures++
						}
					}
				}
				if elections := leader.currentVoter().Term() - term; elections > 0 || failures > 0 {
					t.Errorf("%d elections and %d failed commands, want none", elections, failures)
				}
			})
		})
	}
}
