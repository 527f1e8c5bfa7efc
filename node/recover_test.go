package node

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir/consensus/state"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// recoveryPipeline has two stateful roles in a row. The tests replace its tap and its sink.
const recoveryPipeline = `
pipeline: p
graph: in -> fresh -> again -> out
roles:
  in:    {tap: {file: in.jsonl}}
  fresh: {dedupe: {key: .id}}
  again: {dedupe: {key: .id}}
  out:   {sink: {file: out.jsonl}}
`

// durableSink is a sink that outlives its nodes, and so does its dedup set.
type durableSink struct {
	mu    sync.Mutex
	seen  map[uint64][]byte
	lines map[string]int
}

func (*durableSink) Close() error { return nil }

func (s *durableSink) Load(_ context.Context, source uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.seen[source]), nil
}

func (s *durableSink) Write(_ context.Context, rs []stream.Record, seen stream.Seen) error {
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

// lineCount returns how many times the sink has received the line with the given ID.
func (s *durableSink) lineCount(id int64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lines[fmt.Sprintf(`{"id":%d}`, id)]
}

// skippingTap is a tap whose records before skipTo are missing, as if they had been rotated away. A stateful role then
// emits different output under sequence numbers that it has used before.
type skippingTap struct {
	repeatingTap
	skipTo int64
}

func (s *skippingTap) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	r, err := s.repeatingTap.Open(ctx, partition, after)
	s.read.Store(max(s.read.Load(), s.skipTo))
	return r, err
}

// recoveryCluster has three voters: "ends" runs the tap and the sink, and "a" and "b" run the stateful roles.
type recoveryCluster struct {
	*testCluster
	file  *specfile.File
	dir   string
	in    skippingTap
	out   durableSink
	kills map[topology.NodeID]func()
}

func withRecoveryCluster(t *testing.T, f func(c *recoveryCluster)) {
	dir := t.TempDir()
	withCluster(t, "in -> out", func(t *testing.T, base *testCluster) {
		file, err := specfile.Parse("weir.yaml", []byte(recoveryPipeline), nil)
		if err != nil {
			t.Fatal(err)
		}
		c := &recoveryCluster{testCluster: base, file: file, dir: dir, kills: make(map[topology.NodeID]func())}
		c.def = file.Pipeline
		c.out.seen, c.out.lines = make(map[uint64][]byte), make(map[string]int)
		c.start("ends", "a", "b")
		c.waitFor("three voters and two copies", func(api.Status) bool { return len(c.state().Voters) == 3 && c.replicaCount() == 4 })
		c.waitForProgress()
		f(c)
	})
}

// start starts the given nodes, each at a new address.
func (c *recoveryCluster) start(ids ...topology.NodeID) {
	for _, id := range ids {
		cfg := c.newConfig(Role{Name: "in", Tap: &c.in}, Role{Name: "out", Sink: &c.out})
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

func (c *recoveryCluster) state() *state.State { return c.nodes[0].consensus.State() }

func (c *recoveryCluster) replicaCount() (n int) {
	p, _ := c.state().Pipeline("p")
	for _, sh := range p.Shards {
		n++
		if sh.Backup.Node != "" {
			n++
		}
	}
	return n
}

// waitForProgress waits until the lines of 30 more records have reached the sink.
func (c *recoveryCluster) waitForProgress() {
	c.t.Helper()
	want := c.in.read.Load() + 30
	c.waitFor("further lines", func(api.Status) bool { return c.out.lineCount(want) > 0 })
}

// recoverAtB kills all nodes, and recovers the cluster from b alone. If outdated is set, the others first continue
// for a while without b.
func (c *recoveryCluster) recoverAtB(outdated bool) {
	c.t.Helper()
	c.kills["b"]()
	if outdated {
		c.waitFor("the copies are dropped", func(api.Status) bool { return c.replicaCount() == 2 })
		c.waitForProgress()
	}
	c.kills["a"]()
	c.kills["ends"]()
	c.start("b")
	c.waitFor("a recovery", func(st api.Status) bool {
		_, err := c.nodes[0].Recover(c.ctx, api.Recover{Cluster: st.Cluster})
		return err == nil
	})
	c.waitFor("b owns both states", func(api.Status) bool { return c.replicaCount() == 2 })
}

// checkExactlyOnce ends the input, and checks that the sink has every line exactly once.
func (c *recoveryCluster) checkExactlyOnce() {
	c.t.Helper()
	c.waitForProgress()
	c.in.ended.Store(true)
	c.waitFor("the end", isFinished)
	for id := range c.in.read.Load() {
		if n := c.out.lineCount(id); n != 1 {
			c.t.Errorf("the sink has line %d %d times", id, n)
		}
	}
}

func TestRecoveryFromACurrentCopy(t *testing.T) {
	tier.Slow(t)
	withRecoveryCluster(t, func(c *recoveryCluster) {
		c.recoverAtB(false)
		c.start("ends")
		c.waitForProgress()
		c.start("a")
		c.waitFor("two copies", func(api.Status) bool { return c.replicaCount() == 4 })
		c.checkExactlyOnce()
	})
}

func TestRecoveryFromAnOutdatedCopyFails(t *testing.T) {
	tier.Slow(t)
	withRecoveryCluster(t, func(c *recoveryCluster) {
		c.recoverAtB(true)
		c.start("ends")
		c.waitFor("a failure that no apply or schedule takes back", func(st api.Status) bool {
			p, _ := c.state().Pipeline("p")
			return strings.Contains(st.Pipelines[0].Reason, "outdated copy") && !c.state().Resumes(p)
		})
	})
}

// No surviving node knows that the replica is outdated, but the sink has already seen the sequence numbers that the
// replica would use next.
func TestRecoveryReusesNoSequenceNumber(t *testing.T) {
	tier.Slow(t)
	withRecoveryCluster(t, func(c *recoveryCluster) {
		c.recoverAtB(true)
		c.in.skipTo = c.in.read.Load()
		c.start("ends-anew")
		c.waitForProgress()
		for id := c.in.skipTo; id < c.in.skipTo+30; id++ {
			if c.out.lineCount(id) == 0 {
				t.Errorf("the sink lacks line %d", id)
			}
		}
	})
}
