package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/topology"
)

// remembering has nodes that come and go, and one that votes and asks. That one takes no replica.
type remembering struct {
	*sharded
	caller *Node
	stored byte // The lines below have answers.
}

func (c *remembering) start(id topology.NodeID) {
	cfg := c.config()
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

// await returns the shard of the answers as soon as it is as wanted.
func (c *remembering) await(what string, wanted func(*consensus.State, consensus.Shard) bool) (sh consensus.Shard) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	err := wait.Until(ctx, c.caller.consensus.Changed, func() bool {
		s := c.caller.consensus.State()
		if s.Answers != nil {
			sh = s.Answers.Shards[0]
		}
		return wanted(s, sh)
	})
	if err != nil {
		c.t.Fatalf("waited for %s in vain: %+v", what, sh)
	}
	return sh
}

func (c *remembering) copied() consensus.Shard {
	c.t.Helper()
	return c.await("a copy", func(_ *consensus.State, sh consensus.Shard) bool { return sh.Backup.Node != "" && sh.Candidate == "" })
}

// check recalls all stored answers, and stores a new one.
func (c *remembering) check(when string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	memory := c.caller.answers.Memory("p", "model", [16]byte{1}, 0)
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

func TestAnswersOutliveTheirNodes(t *testing.T) {
	dir := t.TempDir()
	inCluster(t, "in -> out", func(t *testing.T, base *cluster) {
		c := &remembering{sharded: &sharded{cluster: base, dir: dir, stops: make(map[topology.NodeID]func(error))}}
		c.caller, _ = c.add(Role{}, func(cfg *Config) { cfg.Roles, cfg.Voters, cfg.DataDir = nil, 1, filepath.Join(dir, "voter") })
		for _, id := range []topology.NodeID{"a", "b", "c"} {
			c.start(id)
		}
		c.await("all nodes", func(s *consensus.State, _ consensus.Shard) bool { return len(s.Roster) == 4 })
		if c.caller.consensus.State().Rules >= consensus.NewestRules() {
			t.Error("older nodes are locked out before any answer is remembered")
		}
		c.check("at first")
		c.caller.runner.StopReading() // It declines replicas from now on.
		c.await("the caller to decline", func(s *consensus.State, sh consensus.Shard) bool {
			h, _ := s.Answers.Host(consensus.AnswersName, c.caller.ID())
			return h.Leaving && sh.Owner.Node != h.Node && sh.Backup.Node != h.Node
		})

		killed := c.copied().Owner.Node
		c.stops[killed](ErrKilled)
		c.start(killed)
		c.check("after a restart of the owner")

		lost := c.copied().Owner.Node
		c.stops[lost](ErrKilled)
		c.must(os.RemoveAll(filepath.Join(dir, string(lost))))
		c.check("after the loss of the owner's disk")

		sh := c.copied()
		c.stops[sh.Owner.Node](context.Canceled)
		began := time.Now()
		c.check("after a drain")
		if time.Since(began) > time.Second {
			t.Errorf("calls have waited for %v after a drain", time.Since(began))
		}

		c.must(c.caller.answers.Forget(c.ctx, "p", "model"))
		c.stored = 0
		c.check("after --forget")

		last := sh.Backup.Node
		c.await("one copy", func(_ *consensus.State, sh consensus.Shard) bool { return sh.Backup.Node == "" })
		c.stops[last](ErrKilled)
		c.must(c.caller.consensus.Propose(c.ctx, consensus.GiveUp(last, 0)))
		c.start("d")
		c.stored = 0
		c.check("after the last copy was given up")
	})
}
