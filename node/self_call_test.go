package node

import (
	"strings"
	"testing"

	"weir/node/api"
	"weir/node/internal/peers"
)

// A call to the node itself is unbuffered, so it must leave no byte unread when its request just fills the decoder's buffer.
func TestSelfCallOfAnySize(t *testing.T) {
	withCluster(t, "a -> b", func(t *testing.T, c *testCluster) {
		c.addNode(Role{Name: "a", Tap: numberedTap{1}})
		c.waitFor("the node is admitted", func(api.Status) bool { return len(c.nodes[0].View().Roster) == 1 })
		n := c.nodes[0]
		for size := range 600 {
			if _, err := peers.AskOne[any](c.ctx, n.peers, n.self.ID, "digests", strings.Repeat("x", size)); err != nil {
				t.Fatalf("an argument of %d bytes: %v", size, err)
			}
		}
	})
}
