package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"weir/node/api"
)

// admitted waits until the log has a node at its address.
func (c *cluster) admitted(n *Node) {
	c.t.Helper()
	c.until("the node is admitted", func(api.Status) bool {
		in, ok := c.nodes[0].consensus.State().Node(n.ID())
		return ok && in.Addr == n.Addr()
	})
}

// A copy of a data dir that is started beside its original ends and says so; the original stays.
// One that is restarted at another address is no copy.
func TestCopyOfADataDir(t *testing.T) {
	inCluster(t, "in -> out", func(t *testing.T, c *cluster) {
		c.add(Role{Name: "in", Tap: numbered{0}})
		dir := filepath.Join(t.TempDir(), "d")
		kept := func(cfg *Config) { cfg.DataDir = dir }
		n, stop := c.add(Role{Name: "out", Sink: newCollect()}, kept)
		c.admitted(n)
		time.Sleep(time.Second) // it learns of its admission, and keeps that
		synctest.Wait()         // nobody is in the middle of a write
		twin := c.config()
		twin.DataDir = filepath.Join(t.TempDir(), "twin")
		if err := os.CopyFS(twin.DataDir, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		copied, err := New(twin)
		if err != nil {
			t.Fatal(err)
		}
		if _, knows := copied.elsewhere(); !knows {
			t.Fatal("the address of the original is not kept")
		}
		ctx, cancel := context.WithTimeout(c.ctx, 20*time.Second)
		defer cancel()
		err = copied.Run(ctx)
		if te, ok := errors.AsType[*DuplicateError](err); !ok || te.Addr != n.Addr() || !te.Kept || te.ExitCode() != 78 {
			t.Errorf("the copy ended with %v", err)
		}
		c.admitted(n)

		stop()
		moved, _ := c.add(Role{Name: "out", Sink: newCollect()}, kept)
		if moved.ID() != n.ID() || moved.Addr() == n.Addr() || moved.self.Boot != 2 {
			t.Errorf("%s at %s, boot %d, was %s at %s", moved.ID(), moved.Addr(), moved.self.Boot, n.ID(), n.Addr())
		}
		c.admitted(moved)
		time.Sleep(time.Second) // and stays: an end is an error of its Run
	})
}
