package node

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/internal/state/store"
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/spec"
	"weir/node/whole"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// shardedFile has an ordered role with one shard, and a keyed one with three. The tests replace its tap and its sink.
const shardedFile = `
pipeline: p
graph: in -> fresh -> count -> out
roles:
  in:    {tap: {file: in.jsonl}}
  fresh: {dedupe: {key: .id}}
  count: {aggregate: {by: {group: .id % 16}, into: {lines: count}}, nodes: 3}
  out:   {sink: {file: out.jsonl}}
`

// repeating is a tap and its reader. Record n has the IDs n and n/2, so half of its lines repeat much older ones.
type repeating struct {
	read  atomic.Int64
	ended atomic.Bool
	idle  atomic.Bool // It has no more records, and no end either.
}

func (*repeating) Partitions(context.Context) ([]string, error) { return []string{"ids"}, nil }
func (*repeating) Done(stream.Position, error)                  {}
func (*repeating) Close() error                                 { return nil }

func (r *repeating) Open(_ context.Context, _ string, after stream.Position) (stream.Reader, error) {
	n, _ := strconv.ParseInt(string(after), 10, 64)
	r.read.Store(n)
	return r, nil
}

func (r *repeating) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil { // This is the rate of the input.
		return stream.Out{}, nil, err
	}
	if r.idle.Load() {
		<-ctx.Done()
		return stream.Out{}, nil, ctx.Err()
	}
	if r.ended.Load() {
		return stream.Out{}, nil, io.EOF
	}
	n := r.read.Add(1) - 1
	return stream.Out{Body: fmt.Appendf(nil, "{\"id\":%d}\n{\"id\":%d}", n, n/2)}, fmt.Append(nil, n+1), nil
}

// sharded runs shardedFile. The first node has the only vote, and the second has the tap and the sink.
type sharded struct {
	*cluster
	file  *spec.File
	dir   string // It has the data directories. If it is empty, nodes have none.
	in    repeating
	out   *collect
	stops map[topology.NodeID]func(cause error)
	hooks map[topology.NodeID]*Hooks
}

func inSharded(t *testing.T, f func(c *sharded)) { inShardedFile(t, shardedFile, f) }

func inShardedFile(t *testing.T, text string, f func(c *sharded)) {
	dir := t.TempDir()
	inCluster(t, "in -> out", func(t *testing.T, base *cluster) {
		file, err := spec.Parse("weir.yaml", []byte(text), nil)
		if err != nil {
			t.Fatal(err)
		}
		c := &sharded{cluster: base, file: file, dir: dir, out: newCollect(), stops: make(map[topology.NodeID]func(error))}
		c.graph = file.Pipeline
		c.add(Role{}, func(cfg *Config) {
			cfg.Roles = nil
			cfg.DataDir = filepath.Join(dir, "voter")
			cfg.Voters = 1
		})
		c.add(Role{Name: "in", Tap: &c.in}, func(cfg *Config) {
			cfg.Roles = append(cfg.Roles, Role{Name: "out", Sink: c.out})
			cfg.Voters = 1
		})
		f(c)
	})
}

// start starts nodes of both roles with state.
func (c *sharded) start(ids ...topology.NodeID) {
	for _, id := range ids {
		cfg := c.config()
		cfg.ID = id
		cfg.Hooks = c.hooks[id]
		cfg.Voters = 1
		if c.dir != "" {
			cfg.DataDir = filepath.Join(c.dir, string(id))
		}
		for _, name := range []string{"fresh", "count"} {
			role, err := Assemble(c.file, name, AssembleOptions{Node: id, DataDir: cfg.DataDir, Whole: c})
			c.must(err)
			cfg.Roles = append(cfg.Roles, role)
		}
		n, err := New(cfg)
		c.must(err)
		ctx, cancel := context.WithCancelCause(c.ctx)
		done := make(chan struct{})
		c.group.Go(func() {
			defer close(done)
			if err := n.Run(ctx); err != nil {
				c.t.Errorf("node %s: %v", id, err)
			}
		})
		c.stops[id] = func(cause error) {
			cancel(cause)
			<-done
		}
	}
}

// Adapt keeps the total from reading its input as that comes. It would wait at a pipe, which stops virtual time.
func (*sharded) Adapt(cfg *whole.Config) { cfg.Disk = fault.NewDisk(1).Mount().System() }

func (c *sharded) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *sharded) pipeline() consensus.Pipeline {
	p, _ := c.nodes[0].consensus.State().Pipeline("p")
	return p
}

func (c *sharded) stateDir(id topology.NodeID) string {
	return filepath.Join(c.dir, string(id), "state")
}

// settled waits until exactly these nodes own the shards, each has its copy among them, and further records are acked.
func (c *sharded) settled(ids ...topology.NodeID) {
	c.t.Helper()
	c.until(fmt.Sprint("all state is on ", ids), func(api.Status) bool {
		shards := c.pipeline().Shards
		owners := make(map[topology.NodeID]bool)
		for _, sh := range shards {
			owners[sh.Owner.Node] = true
			if sh.Candidate != "" || len(ids) > 1 && !slices.Contains(ids, sh.Backup.Node) {
				return false
			}
		}
		return len(shards) == 4 && slices.Equal(slices.Sorted(maps.Keys(owners)), ids)
	})
	want := uint64(c.in.read.Load()) + 10
	c.until("further acks", func(st api.Status) bool {
		return slices.ContainsFunc(st.Pipelines[0].Taps, func(t api.Tap) bool { return t.Role == "in" && t.Acked >= want })
	})
}

// finish ends the input, and checks that each ID was counted once.
func (c *sharded) finish() {
	c.t.Helper()
	c.in.ended.Store(true)
	c.until("the end", finished)
	c.checkRows()
}

func (c *sharded) checkRows() {
	c.t.Helper()
	got, want := make(map[string]int), make(map[string]int)
	for block, times := range c.out.copy() {
		for row := range strings.SplitSeq(block, "\n") {
			got[row] += times
		}
	}
	ids := c.in.read.Load()
	for group := range min(ids, 16) {
		want[fmt.Sprintf(`{"group":%d,"lines":%d}`, group, (ids-group+15)/16)] = 1
	}
	if !maps.Equal(got, want) {
		c.t.Errorf("the rows are\n%v, want\n%v", got, want)
	}
}

func (c *sharded) failure() api.Pipeline {
	c.t.Helper()
	return c.until("a failure", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].State == "failed" }).Pipelines[0]
}

func TestStateOutlivesAllItsNodes(t *testing.T) {
	tier.Slow(t)
	inSharded(t, func(c *sharded) {
		c.start("a", "b")
		c.settled("a", "b")
		c.stops["a"](ErrKilled)
		c.start("c")
		c.settled("b", "c")
		c.stops["b"](ErrKilled)
		c.finish()
	})
}

func TestStateMovesWithoutDisks(t *testing.T) {
	tier.Slow(t)
	inSharded(t, func(c *sharded) {
		c.dir = ""
		c.start("a")
		c.settled("a")
		c.start("b", "c")
		c.settled("a", "b", "c")
		c.stops["a"](nil)
		c.stops["b"](nil)
		c.finish()
	})
}

// Each node returns before it is missed. One has lost its stores, so it must not pass for the replica that it was.
func TestStateAfterRestarts(t *testing.T) {
	tier.Slow(t)
	inSharded(t, func(c *sharded) {
		c.start("a", "b")
		c.settled("a", "b")
		c.stops["a"](ErrKilled)
		c.stops["b"](ErrKilled)
		c.must(os.RemoveAll(c.stateDir("a")))
		c.start("a", "b")
		c.settled("a", "b")
		c.finish()
	})
}

func TestStateIsEmittedWhenAllLeave(t *testing.T) {
	tier.Slow(t)
	for _, apart := range []time.Duration{0, 10 * time.Millisecond} {
		inShardedFile(t, strings.Replace(shardedFile, "nodes: 3", "nodes: 2, every: 1h", 1), func(c *sharded) {
			c.dir = ""
			c.start("a", "b")
			c.until("two copies", func(api.Status) bool {
				return c.in.read.Load() > 20 && !slices.ContainsFunc(c.pipeline().Shards, func(sh consensus.Shard) bool { return sh.Backup.Node == "" })
			})
			c.in.idle.Store(true)
			time.Sleep(time.Second) // In virtual time, all records arrive.
			go c.stops["a"](nil)
			time.Sleep(apart) // A move may begin meanwhile.
			c.stops["b"](nil)
			c.stops["a"](nil)
			c.checkRows()
		})
	}
}

func TestLostStateFailsTheRun(t *testing.T) {
	tier.Slow(t)
	inSharded(t, func(c *sharded) {
		c.start("a")
		c.settled("a")
		c.stops["a"](ErrKilled)
		c.must(os.RemoveAll(c.stateDir("a")))
		c.start("a")
		if reason := c.failure().Reason; !strings.Contains(reason, "last copy") {
			c.t.Errorf("the run fails with %q", reason)
		}
	})
}

func TestStateOnABrokenDisk(t *testing.T) {
	tier.Slow(t)
	startBroken := func(c *sharded) {
		c.must(os.Mkdir(filepath.Dir(c.stateDir("a")), 0o700))
		c.must(os.WriteFile(c.stateDir("a"), nil, 0o600))
		c.start("a")
	}
	inSharded(t, func(c *sharded) {
		startBroken(c)
		if p := c.failure(); p.ExitCode != exitcode.Disk || !strings.Contains(p.Reason, c.stateDir("a")) {
			c.t.Errorf("alone, the run fails with %d: %s", p.ExitCode, p.Reason)
		}
	})
	inSharded(t, func(c *sharded) {
		c.start("b")
		c.settled("b")
		startBroken(c)
		c.until("it declines", func(api.Status) bool {
			h, _ := c.pipeline().Host("fresh", "a")
			return h.Leaving
		})
		c.settled("b")
		c.finish()
	})
}

func TestStoresEndWithTheirPipeline(t *testing.T) {
	tier.Slow(t)
	inSharded(t, func(c *sharded) {
		stores := func() []string {
			c.stops["a"](nil)
			db, err := store.OpenDB(store.Config{Dir: c.stateDir("a")})
			c.must(err)
			defer db.Close()
			return db.Names()
		}
		c.start("a")
		c.settled("a")
		if names := stores(); len(names) != 4 {
			c.t.Errorf("a node that has left has the stores %q", names)
		}
		c.start("a")
		c.finish()
		c.must(c.nodes[0].Dismiss(c.ctx, "p", false))
		c.until("the removal", func(st api.Status) bool { return len(st.Pipelines) == 0 })
		time.Sleep(time.Second) // In virtual time, the other node learns of it.
		if names := stores(); len(names) != 0 {
			c.t.Errorf("the stores %q outlive their pipeline", names)
		}
	})
}
