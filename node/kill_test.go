package node

import (
	"context"
	"testing"
	"time"

	"weir/node/api"
)

// A killed node tells nobody: it stays in the roster until its silence is noticed. Its Run returns with nothing running.
func TestKill(t *testing.T) {
	inCluster(t, "tap -> sink", func(t *testing.T, c *cluster) {
		first, _ := c.add(Role{Name: "sink", Sink: newCollect()})
		dead, err := New(c.config(Role{Name: "tap", Tap: numbered{10}}))
		if err != nil {
			t.Fatal(err)
		}
		ctx, kill := context.WithCancelCause(c.ctx)
		ended := make(chan error, 1)
		go func() { ended <- dead.Run(ctx) }()
		c.until("both in the roster", func(api.Status) bool { return len(first.View().Roster) == 2 })
		kill(ErrKilled)
		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("Run of the killed: %v", err)
			}
		case <-time.After(20 * time.Second):
			t.Fatal("the killed node did not end")
		}
		c.until("the eviction", func(api.Status) bool { return len(first.View().Roster) == 1 })
		if v := first.View(); first.consensus.State().HasLeft(dead.ID(), dead.self.Boot) || !v.Leads {
			t.Errorf("after the kill: %+v, want a node that has died and not left, and the first to lead", v)
		}
	})
}
