package node

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/runner"
	"weir/stream"
	"weir/topology"
)

// A tap or sink that serves one pipeline is unavailable to a second one. The second pipeline reports that, and starts
// once the roles are free. That includes opening the links that could not be opened before.
func TestTapAndSinkServeOnePipelineAtATime(t *testing.T) {
	withCluster(t, "tap -> map -> sink", func(t *testing.T, c *testCluster) {
		first, _ := c.addNode(Role{Name: "tap", Tap: numberedTap{1 << 30}})
		c.addNode(Role{Name: "map", Handler: delayHandler(10*time.Millisecond, new(atomic.Int64))})
		c.addNode(Role{Name: "sink", Sink: newCountingSink()})
		q := c.def
		q.Name, q.Roles = "q", slices.SortedFunc(slices.Values(q.Roles), func(a, b topology.Role) int { return strings.Compare(a.Name, b.Name) })
		second := func(st api.Status) api.Pipeline {
			if len(st.Pipelines) < 2 {
				return api.Pipeline{}
			}
			return st.Pipelines[1]
		}
		c.waitFor("running", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut > 0 })
		if _, err := first.Apply(c.ctx, api.Revision{Pipeline: q}); err != nil {
			t.Fatal(err)
		}
		st := c.waitFor("waiting", func(st api.Status) bool {
			return second(st).State == "waiting" && strings.Count(second(st).Reason, "role ") == 2
		})
		want := "role sink does not run on " + string(c.nodes[2].ID()) + ": it is in use by pipeline p; role tap does not run on " +
			string(first.ID()) + ": it is in use by pipeline p"
		if got := second(st).Reason; got != want {
			t.Errorf("reason %q, want %q", got, want)
		}
		if err := first.consensus.Propose(c.ctx, state.Fail("p", "enough", 1)); err != nil {
			t.Fatal(err)
		}
		c.waitFor("the second running", func(st api.Status) bool {
			return second(st).State == "running" && second(st).RecordsOut > 100
		})
	})
}

// stubFileSink is a Sink that claims to write to a file.
type stubFileSink struct{ *countingSink }

func (stubFileSink) Path() string                      { return "out" }
func (stubFileSink) Begin(context.Context, bool) error { return nil }

// If the cluster does not let a sink open its file, the run fails and reports why.
func TestRejectedFileOpenFailsTheRun(t *testing.T) {
	withCluster(t, "tap -> sink", func(t *testing.T, c *testCluster) {
		first, _ := c.addNode(Role{Name: "tap", Tap: numberedTap{10}})
		c.waitFor("made", func(st api.Status) bool { return len(st.Pipelines) == 1 })
		g, ctx := errgroup.WithContext(c.ctx)
		g.SetLimit(64) // the number of proposals that Raft accepts concurrently
		for i, full := uint64(0), false; !full; i++ {
			g.Go(func() error { return first.consensus.Propose(ctx, state.Open("p", state.Opening{File: i})) })
			p, _ := first.consensus.State().Pipeline("p")
			full = p.MayOpen() != nil || ctx.Err() != nil
		}
		err := g.Wait() // proposals beyond the limit of opened files are rejected
		if p, _ := first.consensus.State().Pipeline("p"); p.MayOpen() == nil {
			t.Fatalf("not full: %v", err)
		}
		c.addNode(Role{Name: "sink", Sink: stubFileSink{newCountingSink()}})
		st := c.waitFor("failed", func(st api.Status) bool { return st.Pipelines[0].State == "failed" })
		if got := st.Pipelines[0].Reason; !strings.HasPrefix(got, "role sink: the sinks of pipeline p have opened 4096 files") || strings.Contains(got, "\n") {
			t.Errorf("reason %q", got)
		}
	})
}

// sharedTap has two partitions that all nodes can see. opened counts the calls of Open.
type sharedTap struct{ opened *atomic.Int64 }

func (t sharedTap) Shared() bool                                 { return true }
func (t sharedTap) Partitions(context.Context) ([]string, error) { return []string{"x", "y"}, nil }
func (t sharedTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	t.opened.Add(1)
	return &numberedReader{n: 1 << 20}, nil
}

// A tap that starts while its node is leaving must read nothing, or the node could never finish leaving.
func TestTapStartedDuringLeaveReadsNothing(t *testing.T) {
	withCluster(t, "tap -> map -> sink", func(t *testing.T, c *testCluster) {
		var count, opened atomic.Int64
		c.addNode(Role{}, func(cfg *Config) { cfg.Roles = nil })
		n, stop := c.addNode(Role{}, func(cfg *Config) {
			cfg.Roles = []Role{{Name: "tap", Tap: numberedTap{1000}}, {Name: "late", Tap: sharedTap{&opened}}}
		})
		c.addNode(Role{}, func(cfg *Config) {
			cfg.Roles = []Role{{Name: "map", Capacity: 2, Handler: delayHandler(500*time.Millisecond, &count)}, {Name: "sink", Sink: newCountingSink()}, {Name: "end", Sink: newCountingSink()}}
		})
		c.waitFor("in hand", func(api.Status) bool { return count.Load() > 0 })
		left := make(chan struct{})
		go func() { defer close(left); stop() }() // returns at the latest when the cluster stops
		c.waitFor("it drains", func(api.Status) bool { return n.runner.Leaving() })
		time.Sleep(100 * time.Millisecond) // let the node stop its existing taps first, or the test proves less
		g, err := topology.Parse("late -> end")
		if err != nil {
			t.Fatal(err)
		}
		p := topology.Pipeline{Name: "q", Graph: g, Roles: []topology.Role{{Name: "late", Kind: topology.KindTap}, {Name: "end", Kind: topology.KindSink}}}
		if err := c.nodes[0].consensus.Propose(c.ctx, state.Create(p)); err != nil {
			t.Fatal(err)
		}
		select {
		case <-left:
		case <-time.After(4 * runner.DrainQuiet):
			n.conn.Close() // force the node to stop
			t.Fatal("it reads on, and does not leave")
		}
		if opened.Load() > 0 {
			t.Error("it began to read")
		}
	})
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	for want, cfg := range map[string]Config{
		"config: Join needs the Secret of the cluster":                                       {Join: []string{"127.0.0.1:1"}},
		"config: Secret has 3 bytes, want 32":                                                {Secret: []byte("abc")},
		"config: Voters is 9, want 1 to 5":                                                   {Voters: 9},
		"role r: expected exactly one of Handler, Tap and Sink, got 0":                       {Roles: []Role{{Name: "r"}}},
		"role r: expected exactly one of Handler, Tap and Sink, got 2":                       {Roles: []Role{{Name: "r", Tap: numberedTap{}, Handler: stream.Each(nil)}}},
		"--listen 127.0.0.1:99999: expected HOST:PORT or :PORT: address 99999: invalid port": {Listen: "127.0.0.1:99999"},
	} {
		if _, err := New(cfg); err == nil || err.Error() != want {
			t.Errorf("New: %v, want %s", err, want)
		}
	}
}
