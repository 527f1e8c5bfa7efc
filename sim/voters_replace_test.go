package sim

import (
	"math/rand/v2"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node/api"
)

// TestReplacementVoterDies kills one of three voters, and then kills its replacement at a random moment of the change.
// The other two must go on committing. The slow network makes each step of the change last long enough to be hit.
func TestReplacementVoterDies(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	forLeaderSeeds(t, "time without a commit", maxLeaderlessTime, func(t *testing.T, r *rand.Rand) (took time.Duration) {
		withCluster(t, "tap -> sink", func(c *testCluster) {
			for _, id := range []string{"n1", "n2", "n3"} {
				c.start(id)
			}
			c.waitFor("n1", "three voters", hasVoters(3))
			replacement := c.start("n4")
			c.net.Impose(fault.Delay{Base: 20 * time.Millisecond}, fault.Scope{})
			c.kill("n3")
			for start := time.Now(); !replacement.View().IsVoter; time.Sleep(5 * time.Millisecond) {
				if time.Since(start) > time.Minute {
					c.t.Fatal("n4 is not asked to become a voter")
				}
			}
			time.Sleep(randomDuration(r, 400*time.Millisecond))
			c.kill("n4")
			killedAt := time.Now()
			time.Sleep(2 * time.Second) // Let the leader finish or abandon the change.
			for took = time.Since(killedAt); took <= maxLeaderlessTime; took = time.Since(killedAt) {
				if c.nodes["n1"].Pause(c.t.Context(), "p", true) == nil {
					break
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
		return took
	})
}

// TestRestartWithoutDiskKeepsTheOtherVoter restarts one of three voters that have no data directory. The leader
// must not become the only voter.
func TestRestartWithoutDiskKeepsTheOtherVoter(t *testing.T) {
	tier.Slow(t)
	for name, stop := range map[string]func(*testCluster, string){
		"drained": func(c *testCluster, id string) { c.leave(id) },
		"killed":  (*testCluster).kill,
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, "tap -> sink", func(c *testCluster) {
				for _, id := range []string{"n1", "n2", "n3"} {
					c.start(id)
				}
				c.waitFor("n1", "three voters", hasVoters(3))
				stop(c, "n3")
				restartAt := time.Now().Add(3 * time.Second) // A busy machine takes a while.
				c.waitFor("n1", "three voters again", func(st api.Status) bool {
					if len(st.Voters) < 2 {
						c.t.Fatalf("the voters are %v, although n2 is alive", st.Voters)
					}
					if c.nodes["n3"] == nil && time.Now().After(restartAt) {
						c.restart("n3")
					}
					return c.nodes["n3"] != nil && hasVoters(3)(st)
				})
			})
		})
	}
}
