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

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/internal/fault"
	"weir/internal/specfile"
	"weir/internal/state/store"
	"weir/internal/tier"
	"weir/internal/whole"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// shardedPipeline has an ordered role with one shard, and a keyed role with three. The tests replace its tap and its
// sink.
const shardedPipeline = `
pipeline: p
graph: in -> fresh -> count -> out
roles:
  in:    {tap: {file: in.jsonl}}
  fresh: {dedupe: {key: .id}}
  count: {aggregate: {by: {group: .id % 16}, into: {lines: count}}, nodes: 3}
  out:   {sink: {file: out.jsonl}}
`

// repeatingTap is both a tap and its reader. Record n has two lines, with the IDs n and n/2, so half of all lines
// repeat much older ones.
type repeatingTap struct {
	read  atomic.Int64
	ended atomic.Bool
	idle  atomic.Bool // if set, Next blocks instead of returning a record or EOF
}

func (*repeatingTap) Partitions(context.Context) ([]string, error) { return []string{"ids"}, nil }
func (*repeatingTap) Done(stream.Position, error)                  {}
func (*repeatingTap) Close() error                                 { return nil }

func (r *repeatingTap) Open(_ context.Context, _ string, after stream.Position) (stream.Reader, error) {
	n, _ := strconv.ParseInt(string(after), 10, 64)
	r.read.Store(n)
	return r, nil
}

func (r *repeatingTap) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil { // limits the input rate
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

// shardCluster runs shardedPipeline. The first node is the only voter, and the second runs the tap and the sink.
type shardCluster struct {
	*testCluster
	file  *specfile.File
	dir   string // parent of the data directories; if empty, nodes have none
	in    repeatingTap
	out   *countingSink
	stops map[topology.NodeID]func(cause error)
	hooks map[topology.NodeID]*Hooks
}

func withShardCluster(t *testing.T, f func(c *shardCluster)) {
	withShardPipeline(t, shardedPipeline, f)
}

func withShardPipeline(t *testing.T, text string, f func(c *shardCluster)) {
	dir := t.TempDir()
	withCluster(t, "in -> out", func(t *testing.T, base *testCluster) {
		file, err := specfile.Parse("weir.yaml", []byte(text), nil)
		if err != nil {
			t.Fatal(err)
		}
		c := &shardCluster{testCluster: base, file: file, dir: dir, out: newCountingSink(), stops: make(map[topology.NodeID]func(error))}
		c.def = file.Pipeline
		c.addNode(Role{}, func(cfg *Config) {
			cfg.Roles = nil
			cfg.DataDir = filepath.Join(dir, "voter")
			cfg.Voters = 1
		})
		c.addNode(Role{Name: "in", Tap: &c.in}, func(cfg *Config) {
			cfg.Roles = append(cfg.Roles, Role{Name: "out", Sink: c.out})
			cfg.Voters = 1
		})
		f(c)
	})
}

// start starts nodes that run both stateful roles.
func (c *shardCluster) start(ids ...topology.NodeID) {
	for _, id := range ids {
		cfg := c.newConfig()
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

// Adapt gives the aggregate's total a simulated disk, which keeps it from streaming its input. Streaming would block
// on an OS pipe, and so stop virtual time.
func (*shardCluster) Adapt(cfg *whole.Config) { cfg.Disk = fault.NewDisk(1).Mount().System() }

func (c *shardCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *shardCluster) pipeline() state.Pipeline {
	p, _ := c.nodes[0].consensus.State().Pipeline("p")
	return p
}

func (c *shardCluster) stateDir(id topology.NodeID) string {
	return filepath.Join(c.dir, string(id), "state")
}

// waitSettled waits until exactly the given nodes own the shards, every shard has its backup among them, and more
// records have been acked.
func (c *shardCluster) waitSettled(ids ...topology.NodeID) {
	c.t.Helper()
	c.waitFor(fmt.Sprint("all state is on ", ids), func(api.Status) bool {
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
	c.waitFor("further acks", func(st api.Status) bool {
		return slices.ContainsFunc(st.Pipelines[0].Taps, func(t api.Tap) bool { return t.Role == "in" && t.Acked >= want })
	})
}

// finishAndCheck ends the input, and checks that each ID was counted exactly once.
func (c *shardCluster) finishAndCheck() {
	c.t.Helper()
	c.in.ended.Store(true)
	c.waitFor("the end", isFinished)
	c.checkRows()
}

func (c *shardCluster) checkRows() {
	c.t.Helper()
	got, want := make(map[string]int), make(map[string]int)
	for block, times := range c.out.snapshot() {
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

func (c *shardCluster) waitForFailure() api.Pipeline {
	c.t.Helper()
	return c.waitFor("a failure", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].State == "failed" }).Pipelines[0]
}

func TestStateOutlivesAllItsNodes(t *testing.T) {
	tier.Slow(t)
	withShardCluster(t, func(c *shardCluster) {
		c.start("a", "b")
		c.waitSettled("a", "b")
		c.stops["a"](ErrKilled)
		c.start("c")
		c.waitSettled("b", "c")
		c.stops["b"](ErrKilled)
		c.finishAndCheck()
	})
}

func TestStateMovesWithoutDisks(t *testing.T) {
	tier.Slow(t)
	withShardCluster(t, func(c *shardCluster) {
		c.dir = ""
		c.start("a")
		c.waitSettled("a")
		c.start("b", "c")
		c.waitSettled("a", "b", "c")
		c.stops["a"](nil)
		c.stops["b"](nil)
		c.finishAndCheck()
	})
}

// Both nodes restart before they are declared lost. One has lost its shard stores, so it must not be treated as the
// replica that it was before.
func TestStateAfterRestarts(t *testing.T) {
	tier.Slow(t)
	withShardCluster(t, func(c *shardCluster) {
		c.start("a", "b")
		c.waitSettled("a", "b")
		c.stops["a"](ErrKilled)
		c.stops["b"](ErrKilled)
		c.must(os.RemoveAll(c.stateDir("a")))
		c.start("a", "b")
		c.waitSettled("a", "b")
		c.finishAndCheck()
	})
}

func TestStateIsEmittedWhenAllLeave(t *testing.T) {
	tier.Slow(t)
	for _, gap := range []time.Duration{0, 10 * time.Millisecond} {
		withShardPipeline(t, strings.Replace(shardedPipeline, "nodes: 3", "nodes: 2, every: 1h", 1), func(c *shardCluster) {
			c.dir = ""
			c.start("a", "b")
			c.waitFor("two copies", func(api.Status) bool {
				return c.in.read.Load() > 20 && !slices.ContainsFunc(c.pipeline().Shards, func(sh state.Shard) bool { return sh.Backup.Node == "" })
			})
			c.in.idle.Store(true)
			time.Sleep(time.Second) // enough virtual time for all records to arrive
			go c.stops["a"](nil)
			time.Sleep(gap) // A shard may start moving meanwhile.
			c.stops["b"](nil)
			c.stops["a"](nil)
			c.checkRows()
		})
	}
}

func TestLostStateFailsTheRun(t *testing.T) {
	tier.Slow(t)
	withShardCluster(t, func(c *shardCluster) {
		c.start("a")
		c.waitSettled("a")
		c.stops["a"](ErrKilled)
		c.must(os.RemoveAll(c.stateDir("a")))
		c.start("a")
		if reason := c.waitForFailure().Reason; !strings.Contains(reason, "last copy") {
			c.t.Errorf("the run fails with %q", reason)
		}
	})
}

func TestStateOnABrokenDisk(t *testing.T) {
	tier.Slow(t)
	startBroken := func(c *shardCluster) {
		c.must(os.Mkdir(filepath.Dir(c.stateDir("a")), 0o700))
		c.must(os.WriteFile(c.stateDir("a"), nil, 0o600))
		c.start("a")
	}
	withShardCluster(t, func(c *shardCluster) {
		startBroken(c)
		if p := c.waitForFailure(); p.ExitCode != exitcode.Disk || !strings.Contains(p.Reason, c.stateDir("a")) {
			c.t.Errorf("alone, the run fails with %d: %s", p.ExitCode, p.Reason)
		}
	})
	withShardCluster(t, func(c *shardCluster) {
		c.start("b")
		c.waitSettled("b")
		startBroken(c)
		c.waitFor("it declines", func(api.Status) bool {
			h, _ := c.pipeline().Host("fresh", "a")
			return h.Leaving
		})
		c.waitSettled("b")
		c.finishAndCheck()
	})
}

func TestShardsAreDeletedWithTheirPipeline(t *testing.T) {
	tier.Slow(t)
	withShardCluster(t, func(c *shardCluster) {
		stores := func() []string {
			c.stops["a"](nil)
			db, err := store.OpenDB(store.Config{Dir: c.stateDir("a")})
			c.must(err)
			defer db.Close()
			return db.Names()
		}
		c.start("a")
		c.waitSettled("a")
		if names := stores(); len(names) != 4 {
			c.t.Errorf("a node that has left has the stores %q", names)
		}
		c.start("a")
		c.finishAndCheck()
		c.must(c.nodes[0].Dismiss(c.ctx, "p", false))
		c.waitFor("the removal", func(st api.Status) bool { return len(st.Pipelines) == 0 })
		time.Sleep(time.Second) // enough virtual time for the other node to see the removal
		if names := stores(); len(names) != 0 {
			c.t.Errorf("the stores %q outlive their pipeline", names)
		}
	})
}
