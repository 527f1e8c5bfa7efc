package node

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir/consensus"
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// recoveredFile has two states in a row. The tests replace its tap and its sink.
const recoveredFile = `
pipeline: p
graph: in -> fresh -> again -> out
roles:
  in:    {tap: {file: in.jsonl}}
  fresh: {dedupe: {key: .id}}
  again: {dedupe: {key: .id}}
  out:   {sink: {file: out.jsonl}}
`

// journaled is a sink that outlasts its nodes, with what it has seen.
type journaled struct {
	mu    sync.Mutex
	seen  map[uint64][]byte
	lines map[string]int
}

func (*journaled) Close() error { return nil }

func (s *journaled) Load(_ context.Context, source uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.seen[source]), nil
}

func (s *journaled) Write(_ context.Context, rs []stream.Record, seen stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen[seen.Source] = append(s.seen[seen.Source], seen.Bytes...)
	for _, r := range rs {
		for line := range strings.SplitSeq(string(r.Body), "\n") {
			s.lines[line]++
		}
	}
	return nil
}

// times returns how often the sink has the line of an ID.
func (s *journaled) times(id int64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lines[fmt.Sprintf(`{"id":%d}`, id)]
}

// skipping is a tap that lacks the records before skipTo, as if they were rotated away.
// The output of a state then differs from that which had the same numbers before.
type skipping struct {
	repeating
	skipTo int64
}

func (s *skipping) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	r, err := s.repeating.Open(ctx, partition, after)
	s.read.Store(max(s.read.Load(), s.skipTo))
	return r, err
}

// recovering is three voters: "ends" has the tap and the sink, and "a" and "b" have the states.
type recovering struct {
	*cluster
	file  *spec.File
	dir   string
	in    skipping
	out   journaled
	kills map[topology.NodeID]func()
}

func inRecovering(t *testing.T, f func(c *recovering)) {
	dir := t.TempDir()
	inCluster(t, "in -> out", func(t *testing.T, base *cluster) {
		file, err := spec.Parse("weir.yaml", []byte(recoveredFile), nil)
		if err != nil {
			t.Fatal(err)
		}
		c := &recovering{cluster: base, file: file, dir: dir, kills: make(map[topology.NodeID]func())}
		c.graph = file.Pipeline
		c.out.seen, c.out.lines = make(map[uint64][]byte), make(map[string]int)
		c.start("ends", "a", "b")
		c.until("three voters and two copies", func(api.Status) bool { return len(c.state().Voters) == 3 && c.copies() == 4 })
		c.flows()
		f(c)
	})
}

// start starts nodes, each at a new address.
func (c *recovering) start(ids ...topology.NodeID) {
	for _, id := range ids {
		cfg := c.config(Role{Name: "in", Tap: &c.in}, Role{Name: "out", Sink: &c.out})
		cfg.ID = id
		cfg.DataDir = filepath.Join(c.dir, string(id))
		if id == "a" || id == "b" {
			cfg.Roles = nil
			for _, name := range []string{"fresh", "again"} {
				role, err := Assemble(c.file, name, AssembleOptions{Node: id, DataDir: cfg.DataDir})
				if err != nil {
					c.t.Fatal(err)
				}
				cfg.Roles = append(cfg.Roles, role)
			}
		}
		n, err := New(cfg)
		if err != nil {
			c.t.Fatal(err)
		}
		ctx, cancel := context.WithCancelCause(c.ctx)
		done := make(chan struct{})
		c.group.Go(func() {
			defer close(done)
			if err := n.Run(ctx); err != nil {
				c.t.Errorf("node %s: %v", id, err)
			}
		})
		c.nodes = append(c.nodes, n)
		c.kills[id] = func() {
			cancel(ErrKilled)
			<-done
			c.nodes = slices.DeleteFunc(c.nodes, func(other *Node) bool { return other == n })
		}
	}
}

func (c *recovering) state() *consensus.State { return c.nodes[0].consensus.State() }

func (c *recovering) copies() (n int) {
	p, _ := c.state().Pipeline("p")
	for _, sh := range p.Shards {
		n++
		if sh.Backup.Node != "" {
			n++
		}
	}
	return n
}

// flows waits for the lines of 30 further records.
func (c *recovering) flows() {
	c.t.Helper()
	want := c.in.read.Load() + 30
	c.until("further lines", func(api.Status) bool { return c.out.times(want) > 0 })
}

// recoverAtB loses all nodes, and recovers the cluster from b. If that is behind, the others have gone on without it.
func (c *recovering) recoverAtB(behind bool) {
	c.t.Helper()
	c.kills["b"]()
	if behind {
		c.until("the copies are dropped", func(api.Status) bool { return c.copies() == 2 })
		c.flows()
	}
	c.kills["a"]()
	c.kills["ends"]()
	c.start("b")
	c.until("a recovery", func(st api.Status) bool {
		_, err := c.nodes[0].Recover(c.ctx, api.Recover{Cluster: st.Cluster})
		return err == nil
	})
	c.until("b owns both states", func(api.Status) bool { return c.copies() == 2 })
}

// hasAllOnce ends the input, and checks the sink.
func (c *recovering) hasAllOnce() {
	c.t.Helper()
	c.flows()
	c.in.ended.Store(true)
	c.until("the end", finished)
	for id := range c.in.read.Load() {
		if n := c.out.times(id); n != 1 {
			c.t.Errorf("the sink has line %d %d times", id, n)
		}
	}
}

func TestRecoveryFromACurrentCopy(t *testing.T) {
	tier.Slow(t)
	inRecovering(t, func(c *recovering) {
		c.recoverAtB(false)
		c.start("ends")
		c.flows()
		c.start("a")
		c.until("two copies", func(api.Status) bool { return c.copies() == 4 })
		c.hasAllOnce()
	})
}

func TestRecoveryFromAnOutdatedCopyFails(t *testing.T) {
	tier.Slow(t)
	inRecovering(t, func(c *recovering) {
		c.recoverAtB(true)
		c.start("ends")
		c.until("a failure that no apply or schedule takes back", func(st api.Status) bool {
			p, _ := c.state().Pipeline("p")
			return strings.Contains(st.Pipelines[0].Reason, "outdated copy") && !c.state().GoesOn(p)
		})
	})
}

// No node is left that knows better, but the sink has seen the numbers that the copy would use next.
func TestRecoveryUsesNoNumberTwice(t *testing.T) {
	tier.Slow(t)
	inRecovering(t, func(c *recovering) {
		c.recoverAtB(true)
		c.in.skipTo = c.in.read.Load()
		c.start("ends-anew")
		c.flows()
		for id := c.in.skipTo; id < c.in.skipTo+30; id++ {
			if c.out.times(id) == 0 {
				t.Errorf("the sink lacks line %d", id)
			}
		}
	})
}
