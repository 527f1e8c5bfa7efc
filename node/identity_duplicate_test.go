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

// waitAdmitted waits until the roster lists n at its address.
func (c *testCluster) waitAdmitted(n *Node) {
	c.t.Helper()
	c.waitFor("the node is admitted", func(api.Status) bool {
		in, ok := c.nodes[0].consensus.State().Node(n.ID())
		return ok && in.Addr == n.Addr()
	})
}

// A node started from a copy of a data directory, while the original is running, stops with an error, and the original
// continues. A node that restarts at another address is not mistaken for a copy.
func TestCopiedDataDirIsRejected(t *testing.T) {
	withCluster(t, "in -> out", func(t *testing.T, c *testCluster) {
		c.addNode(Role{Name: "in", Tap: numberedTap{0}})
		dir := filepath.Join(t.TempDir(), "d")
		kept := func(cfg *Config) { cfg.DataDir = dir }
		n, stop := c.addNode(Role{Name: "out", Sink: newCountingSink()}, kept)
		c.waitAdmitted(n)
		time.Sleep(time.Second) // let the node see and persist its admission
		synctest.Wait()         // make sure that no write is in progress
		twin := c.newConfig()
		twin.DataDir = filepath.Join(t.TempDir(), "twin")
		if err := os.CopyFS(twin.DataDir, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		copied, err := New(twin)
		if err != nil {
			t.Fatal(err)
		}
		if _, knows := copied.conflictingRosterAddr(); !knows {
			t.Fatal("the address of the original is not kept")
		}
		ctx, cancel := context.WithTimeout(c.ctx, 20*time.Second)
		defer cancel()
		err = copied.Run(ctx)
		if te, ok := errors.AsType[*DuplicateError](err); !ok || te.Addr != n.Addr() || !te.Kept || te.ExitCode() != 78 {
			t.Errorf("the copy ended with %v", err)
		}
		c.waitAdmitted(n)

		stop()
		moved, _ := c.addNode(Role{Name: "out", Sink: newCountingSink()}, kept)
		if moved.ID() != n.ID() || moved.Addr() == n.Addr() || moved.self.Boot != 2 {
			t.Errorf("%s at %s, boot %d, was %s at %s", moved.ID(), moved.Addr(), moved.self.Boot, n.ID(), n.Addr())
		}
		c.waitAdmitted(moved)
		time.Sleep(time.Second) // it must keep running: an error from its Run fails the test
	})
}
