package node

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/internal/runner"
	"weir/stream/datapath"
	"weir/topology"
)

// slowCommits makes the proposals of a node fail for a while, although the cluster has a leader.
type slowCommits struct{ isOn atomic.Bool }

func (s *slowCommits) install(cfg *Config) {
	cfg.Hooks = &Hooks{Elected: func(uint64) {}, State: func(StateSeen) {}, Layout: func(uint64, []topology.Link) {}}
	cfg.Hooks.Hooks = datapath.Hooks{Watch: func(datapath.Event) {}, Reached: func(string) {}}
	cfg.Hooks.Log.Propose = func(ctx context.Context, cmd state.Command, next func(context.Context, state.Command) error) error {
		if s.isOn.Load() {
			_ = wait.Sleep(ctx, time.Second) // The proposal fails either way.
			return context.DeadlineExceeded
		}
		return next(ctx, cmd)
	}
}

func (s *slowCommits) start() {
	s.isOn.Store(true)
	time.AfterFunc(6*runner.LeaveTimeout, func() { s.isOn.Store(false) })
}

func withOneVoter(cfg *Config) { cfg.Voters = 1 }

func (c *testCluster) waitForOutput(sink *countingSink) {
	c.t.Helper()
	c.waitFor("a record reaches the sink", func(api.Status) bool { return len(sink.snapshot()) > 0 })
}

func TestLeavingVoterWaitsForSlowCommits(t *testing.T) {
	withCluster(t, "tap -> map -> sink", func(t *testing.T, c *testCluster) {
		var commits slowCommits
		worker, sink := Role{Name: "map", Handler: delayHandler(time.Second, new(atomic.Int64)), Capacity: 1}, newCountingSink()
		voter, stopVoter := c.addNode(worker, withOneVoter, commits.install)
		other, _ := c.addNode(worker, withOneVoter, func(cfg *Config) {
			cfg.Roles = append(cfg.Roles, Role{Name: "tap", Tap: numberedTap{100}}, Role{Name: "sink", Sink: sink})
		})
		c.waitForOutput(sink)
		if !voter.consensus.IsLeader() {
			t.Fatal("the first node is not the leader")
		}
		commits.start()
		stopVoter()
		if s := other.consensus.State(); s.IsVoter(voter.ID()) {
			t.Errorf("the voters are %v, want only %s", s.Voters, other.ID())
		}
	})
}

func TestLeavingTapWaitsForItsCheckpoint(t *testing.T) {
	withCluster(t, "tap -> map -> sink", func(t *testing.T, c *testCluster) {
		var commits slowCommits
		sink := newCountingSink()
		leader, _ := c.addNode(Role{Name: "sink", Sink: sink}, withOneVoter, func(cfg *Config) {
			cfg.Roles = append(cfg.Roles, Role{Name: "map", Handler: delayHandler(100*time.Millisecond, new(atomic.Int64)), Capacity: 1})
		})
		_, stopTap := c.addNode(Role{Name: "tap", Tap: numberedTap{1000}}, withOneVoter, commits.install)
		c.waitForOutput(sink)
		commits.start()
		stopTap()
		p, _ := leader.consensus.State().Pipeline("p")
		if got, want := int(p.Claims[0].Next), len(sink.snapshot()); got != want {
			t.Errorf("the checkpoint is at record %d, want %d", got, want)
		}
	})
}

// The second role returns its records to the first, which has no other node to send them to.
func TestDrainOfOnlyNodeOfChainedRoles(t *testing.T) {
	const records = 20
	for name, hasSideEffects := range map[string]bool{"idempotent": false, "side effects without a journal": true} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, "tap -> first -> second -> sink", func(t *testing.T, c *testCluster) {
				var firstCalls atomic.Int64
				version, sink := func() (v [16]byte) { return v }, newCountingSink()
				first := Role{Name: "first", Handler: delayHandler(50*time.Millisecond, &firstCalls), Capacity: 1, Version: version, NonIdempotent: hasSideEffects}
				second := Role{Name: "second", Handler: delayHandler(500*time.Millisecond, new(atomic.Int64)), Capacity: 1, Version: version}
				withSecond := func(cfg *Config) { cfg.Roles = append(cfg.Roles, second) }
				c.addNode(Role{Name: "tap", Tap: numberedTap{records}}, withOneVoter, func(cfg *Config) {
					cfg.Roles = append(cfg.Roles, Role{Name: "sink", Sink: sink})
				})
				_, stopWorker := c.addNode(first, withOneVoter, withSecond)
				c.waitForOutput(sink)
				start := time.Now()
				stopWorker()
				if took := time.Since(start); took >= runner.DrainQuiet {
					t.Errorf("the drain took %v, want less than %v", took, runner.DrainQuiet)
				}
				c.addNode(first, withOneVoter, withSecond)
				c.waitFor("the pipeline finishes", isFinished)
				if got := len(sink.snapshot()); got != records || hasSideEffects && firstCalls.Load() != records {
					t.Errorf("got %d results from %d calls, want %d", got, firstCalls.Load(), records)
				}
			})
		})
	}
}
