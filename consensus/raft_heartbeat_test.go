package consensus

import (
	"testing"
	"testing/synctest"
	"time"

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
						if leader.Propose(leader.ctx, Admit(leader.node)) != nil || !slow.Quorum() {
							failures++
						}
					}
				}
				if elections := leader.currentVoter().raft.CurrentTerm() - term; elections > 0 || failures > 0 {
					t.Errorf("%d elections and %d failed commands, want none", elections, failures)
				}
			})
		})
	}
}

func TestHeartbeatsWhileRaftIsBusy(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		f.append(2, 0, 1, 10, 10)
		finish := f.beginInstall(2, 100)
		time.Sleep(time.Second)
		for _, step := range []struct {
			term  uint64
			acked bool
		}{{1, false}, {2, true}, {3, true}, {2, false}} {
			if got := f.heartbeat(step.term); got != step.acked {
				f.t.Errorf("a heartbeat of term %d is acked: %t, want %t", step.term, got, step.acked)
			}
		}
		if term, age := f.raft.CurrentTerm(), f.c.Age(); term != 2 || age != 0 {
			f.t.Errorf("raft is in term %d, and the last contact was %v ago, want term 2 and 0s", term, age)
		}
		finish()
		if !f.heartbeat(3) || f.raft.CurrentTerm() != 3 {
			f.t.Errorf("raft is no longer busy, but a heartbeat of term 3 leaves it in term %d", f.raft.CurrentTerm())
		}
		f.close()
		if synctest.Wait(); f.heartbeat(3) {
			f.t.Error("a voter that has stopped acks a heartbeat")
		}
	})
}
