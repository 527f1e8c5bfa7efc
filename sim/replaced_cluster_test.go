package sim

import (
	"testing"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// All three servers lose their disks. Two copy the old State from a worker, but have no votes in it, and the third starts a
// new cluster. The two must not count as a majority that could still elect a leader.
func TestWipedVotersDoNotHideNewCluster(t *testing.T) {
	tier.Slow(t)
	withExpectCluster(t, 3, 3, func(c *expectCluster) {
		for i := range c.size {
			c.startNth(i + 1)
		}
		c.waitFor("n1", "three voters", hasVoters(3))
		c.startNth(4, func(cfg *node.Config) { cfg.Expect = 0 })
		c.waitFor("n4", "three voters", hasVoters(3))
		for i := range c.size {
			c.wipe(i + 1)
		}
		for _, i := range []int{1, 2} {
			c.startNth(i, func(cfg *node.Config) { cfg.Join = append(cfg.Join, testAddr(4).String()) })
			c.waitFor(nthNodeName(i), "the old State", func(st api.Status) bool { return len(st.Voters) == 3 })
		}
		c.startNth(3, func(cfg *node.Config) { cfg.Expect, cfg.Join = 0, nil })
		for _, i := range []int{1, 2, 4} {
			c.logs[i].waitForLine(c.t, testAddr(3).String()+" belongs to a new cluster")
		}
	})
}
