package sim

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/whole"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// wholeInputRole turns the named role into a whole-input role (mode: whole) whose program copies its input, and returns
// it for node id. If every is not 0, the program runs once for each window of that length.
func (tc *testCluster) wholeInputRole(name, id string, every time.Duration) node.Role {
	tc.role(name).Kind, tc.role(name).Nodes = topology.KindWhole, 1
	cfg := whole.Config{Node: id, Every: every, Print: func(_ context.Context, stdin io.Reader, stdout io.Writer) error {
		_, err := io.Copy(stdout, stdin)
		return err
	}}
	if tc.dataRoot != "" {
		cfg.Dir = filepath.Join(tc.dataRoot, id, "whole", name)
	}
	results, input, err := whole.New(cfg)
	if err != nil {
		tc.t.Fatal(err)
	}
	return node.Role{Name: name, Tap: results, Sink: input}
}

// ackedCount returns how many records of the tap are acked.
func ackedCount(st api.Status) (n int) {
	for _, p := range st.Pipelines {
		for _, tap := range p.Taps {
			if tap.Role == "tap" {
				n += int(tap.Acked)
			}
		}
	}
	return n
}

// A leaving node emits the open windows of its whole-input roles, whichever other roles it serves.
func TestLeaveEmitsTheWindow(t *testing.T) {
	tier.Slow(t)
	for _, leaves := range []string{"tap a b c sink", "a", "tap a", "a c", "a sink", "a b c sink"} {
		for _, disks := range []string{"", t.TempDir()} {
			t.Run(leaves, func(t *testing.T) {
				withCluster(t, "tap -> a -> b -> c -> sink", func(tc *testCluster) {
					tc.dataRoot = disks
					sink := newCountingSink()
					roles := []node.Role{
						numberTap{n: unbounded, interval: 50 * time.Millisecond}.role(), tc.wholeInputRole("a", "leaver", time.Hour),
						{Name: "b", Handler: appendName("b")}, {Name: "c", Handler: appendName("c")}, sink.role(),
					}
					if strings.Contains(leaves, "b c") {
						roles[3] = tc.wholeInputRole("c", "leaver", time.Hour)
					}
					var stays []node.Role
					for _, r := range roles {
						if len(rolesNamed([]node.Role{r}, leaves)) == 0 {
							stays = append(stays, r)
						}
					}
					tc.start("other", stays...)
					tc.start("leaver", rolesNamed(roles, leaves)...)
					n := ackedCount(tc.waitFor("other", "lines in the window", func(st api.Status) bool { return ackedCount(st) > 20 }))
					tc.leave("leaver")
					if sink.distinctCount() < n {
						tc.t.Errorf("%d of %d acked lines have arrived", sink.distinctCount(), n)
					}
					sink.checkAllArrived(tc.t, sink.distinctCount(), false)
				})
			})
		}
	}
}

// A dead letter that is replayed after the pipeline has finished passes through a whole-input role, with or without a
// restart of that role's node.
func TestReplayAfterPipelineFinished(t *testing.T) {
	tier.Slow(t)
	for _, every := range []time.Duration{0, time.Second} {
		for _, restarts := range []bool{false, true} {
			withCluster(t, "tap -> b -> a -> sink", func(tc *testCluster) {
				tc.dataRoot = tc.t.TempDir()
				var fixed atomic.Bool
				rejectThree := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
					if string(r.Body) == "3" && !fixed.Load() {
						return stream.Poison(errors.New("not yet"))
					}
					return e.Emit(ctx, stream.Out{Body: r.Body})
				})
				sink, a := newCountingSink(), tc.wholeInputRole("a", "w", every)
				storeDeadLetters := func(c *node.Config) { c.DeadLetters = true }
				n := tc.startWith(storeDeadLetters, "n", numberTap{n: 10}.role(), node.Role{Name: "b", Handler: rejectThree}, sink.role())
				tc.start("v")
				tc.start("w", a)
				tc.waitFor("n", "finished", isFinished)
				if restarts {
					tc.kill("w")
					tc.restart("w", tc.wholeInputRole("a", "w", every))
					tc.waitFor("w", "finished again", isFinished)
				}
				fixed.Store(true)
				if err := n.ReplayDead(context.Background(), api.Pick{}, func(...api.Replayed) error { return nil }); err != nil {
					tc.t.Fatal(err)
				}
				tc.waitFor("n", "the letter's line", func(st api.Status) bool { return isFinished(st) && sink.distinctCount() == 10 })
				sink.checkAllArrived(tc.t, 10, false)
			})
		}
	}
}

// A recovery rolls the Raft log back to a position whose results the whole-input role has already deleted. The role
// continues from where it was.
func TestWholeAfterRecover(t *testing.T) {
	tier.Slow(t)
	const n = 300
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot = tc.t.TempDir()
		sink, a := newCountingSink(), tc.wholeInputRole("a", "w", time.Second)
		voters := []string{"v1", "v2", "v3"}
		for _, id := range voters {
			tc.start(id)
		}
		tc.waitFor("v1", "three voters", hasVoters(3))
		tap := numberTap{n: n, interval: 100 * time.Millisecond}.role()
		tc.start("w", tap, a, sink.role())
		st := tc.waitFor("w", "on its way", isFlowing)
		old := voters[0]
		if old == st.Leader {
			old = voters[1]
		}
		tc.kill(old)
		before := sink.distinctCount()
		tc.waitFor("w", "later windows", func(api.Status) bool { return sink.distinctCount() > before+40 })
		for id := range tc.nodes {
			tc.kill(id)
		}
		survivor := tc.restart(old)
		tc.waitFor(old, "a recovery", func(st api.Status) bool {
			_, err := survivor.Recover(context.Background(), api.Recover{Cluster: st.Cluster})
			return err == nil
		})
		tc.restart("w", tap, tc.wholeInputRole("a", "w", time.Second), sink.role())
		tc.waitFor("w", "finished", isFinished)
		sink.checkAllArrived(tc.t, n, true)
	})
}

// Evicting a node whose whole-input role holds input fails the pipeline, with a message that says what was lost.
func TestEvictWithTheInput(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		a := tc.wholeInputRole("a", "w", time.Hour)
		n := tc.start("n", numberTap{n: unbounded, interval: 50 * time.Millisecond}.role(), newCountingSink().role())
		tc.start("v1")
		tc.start("v2")
		tc.waitFor("n", "three voters", hasVoters(3))
		tc.start("w", a)
		tc.waitFor("n", "lines in the window", func(st api.Status) bool { return ackedCount(st) > 0 })
		tc.kill("w")
		tc.waitFor("n", "its death", func(st api.Status) bool { return isDead(st, "w") })
		const want = "role a: node w was evicted, and the lines that it stored are lost"
		if e, err := n.Evict(context.Background(), api.Evict{Node: "w"}); err != nil || !strings.Contains(strings.Join(e.Notes, ""), want) {
			tc.t.Errorf("%+v, %v", e, err)
		}
		tc.waitFor("n", want, pipelineCond(func(p api.Pipeline) bool { return p.State == "failed" && strings.HasPrefix(p.Reason, want) }))
	})
}
