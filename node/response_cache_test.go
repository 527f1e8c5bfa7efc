package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/formatversion"
	"weir/internal/responsecache"
	"weir/topology"
)

// responseCacheCluster is a cluster whose storage nodes come and go. The node caller is the only voter and makes all
// cache requests. The test has it decline replicas.
type responseCacheCluster struct {
	*shardCluster
	caller *Node
	stored byte // the keys below this number have cached responses
}

func (c *responseCacheCluster) start(id topology.NodeID) {
	cfg := c.newConfig()
	cfg.ID, cfg.Voters, cfg.DataDir = id, 1, filepath.Join(c.dir, string(id))
	n, err := New(cfg)
	c.must(err)
	ctx, cancel := context.WithCancelCause(c.ctx)
	done := make(chan error, 1)
	c.group.Go(func() { done <- n.Run(ctx) })
	c.stops[id] = func(cause error) {
		cancel(cause)
		c.must(<-done)
	}
}

// awaitShard waits until wanted accepts the shard of the response cache, and returns the shard.
func (c *responseCacheCluster) awaitShard(what string, wanted func(*state.State, state.Shard) bool) (sh state.Shard) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	err := wait.Until(ctx, c.caller.consensus.Changed, func() bool {
		s := c.caller.consensus.State()
		if s.ResponseCache != nil {
			sh = s.ResponseCache.Shards[0]
		}
		return wanted(s, sh)
	})
	if err != nil {
		c.t.Fatalf("waited for %s in vain: %+v", what, sh)
	}
	return sh
}

// awaitBackup waits until the shard has a backup and is not being moved.
func (c *responseCacheCluster) awaitBackup() state.Shard {
	c.t.Helper()
	return c.awaitShard("a copy", func(_ *state.State, sh state.Shard) bool { return sh.Backup.Node != "" && sh.Candidate == "" })
}

// checkResponses looks up all stored responses, and then stores one more.
func (c *responseCacheCluster) checkResponses(when string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	memory := c.caller.responseCache.OpenCache("p", "model", responsecache.Decider{Digest: [16]byte{1}}, 0)
	for line := range c.stored + 1 {
		text, found, err := memory.Recall(ctx, responsecache.Key{line})
		if err != nil || found != (line < c.stored) || found && string(text) != fmt.Sprint(line) {
			c.t.Fatalf("%s: line %d of %d has %q, %t, %v", when, line, c.stored, text, found, err)
		}
	}
	_, err := memory.Store(ctx, responsecache.Key{c.stored}, fmt.Append(nil, c.stored))
	c.must(err)
	c.stored++
}

func TestCachedResponsesSurviveNodeLoss(t *testing.T) {
	dir := t.TempDir()
	withCluster(t, "in -> out", func(t *testing.T, base *testCluster) {
		c := &responseCacheCluster{shardCluster: &shardCluster{testCluster: base, dir: dir, stops: make(map[topology.NodeID]func(error))}}
		c.caller, _ = c.addNode(Role{}, func(cfg *Config) { cfg.Roles, cfg.Voters, cfg.DataDir = nil, 1, filepath.Join(dir, "voter") })
		for _, id := range []topology.NodeID{"a", "b", "c"} {
			c.start(id)
		}
		c.awaitShard("all nodes", func(s *state.State, _ state.Shard) bool { return len(s.Roster) == 4 })
		if c.caller.consensus.State().FeatureVersion >= formatversion.ResponseCache {
			t.Error("the feature version is raised before any response is stored")
		}
		c.checkResponses("at first")
		c.caller.runner.StopReading() // It declines replicas from now on.
		c.awaitShard("the caller to decline", func(s *state.State, sh state.Shard) bool {
			h, _ := s.ResponseCache.Host(state.ResponseCacheName, c.caller.ID())
			return h.Leaving && sh.Owner.Node != h.Node && sh.Backup.Node != h.Node
		})

		killed := c.awaitBackup().Owner.Node
		c.stops[killed](ErrKilled)
		c.start(killed)
		c.checkResponses("after a restart of the owner")

		lost := c.awaitBackup().Owner.Node
		c.stops[lost](ErrKilled)
		c.must(os.RemoveAll(filepath.Join(dir, string(lost))))
		c.checkResponses("after the loss of the owner's disk")

		sh := c.awaitBackup()
		c.stops[sh.Owner.Node](context.Canceled)
		began := time.Now()
		c.checkResponses("after a drain")
		if time.Since(began) > time.Second {
			t.Errorf("calls have waited for %v after a drain", time.Since(began))
		}

		c.must(c.caller.responseCache.Forget(c.ctx, "p", "model"))
		c.stored = 0
		c.checkResponses("after --forget")

		last := sh.Backup.Node
		c.awaitShard("one copy", func(_ *state.State, sh state.Shard) bool { return sh.Backup.Node == "" })
		c.stops[last](ErrKilled)
		c.must(c.caller.consensus.Propose(c.ctx, state.GiveUp(last, 0)))
		c.start("d")
		c.stored = 0
		c.checkResponses("after the last copy was given up")
	})
}
