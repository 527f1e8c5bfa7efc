package node

import (
	"context"
	"testing"
	"time"

	"weir/node/api"
)

// A killed node notifies no peer, so it stays in the roster until it is detected as dead. Its Run still returns with
// no goroutines left.
func TestKilledNodeNotifiesNoPeer(t *testing.T) {
	withCluster(t, "tap -> sink", func(t *testing.T, c *testCluster) {
		first, _ := c.addNode(Role{Name: "sink", Sink: newCountingSink()})
		dead, err := New(c.newConfig(Role{Name: "tap", Tap: numberedTap{10}}))
		if err != nil {
			t.Fatal(err)
		}
		ctx, kill := context.WithCancelCause(c.ctx)
		ended := make(chan error, 1)
		go func() { ended <- dead.Run(ctx) }()
		c.waitFor("both in the roster", func(api.Status) bool { return len(first.View().Roster) == 2 })
		kill(ErrKilled)
		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("Run of the killed: %v", err)
			}
		case <-time.After(20 * time.Second):
			t.Fatal("the killed node did not end")
		}
		c.waitFor("the eviction", func(api.Status) bool { return len(first.View().Roster) == 1 })
		if v := first.View(); first.consensus.State().HasLeft(dead.ID(), dead.self.Boot) || !v.Leads {
			t.Errorf("after the kill: %+v, want a node that has died and not left, and the first to lead", v)
		}
	})
}
