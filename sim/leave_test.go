package sim

import (
	"context"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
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

func isFlowing(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut > 10 }

// A node that is stopped gracefully causes no redelivery, and other nodes continue its work.
func TestLeaveCausesNoRedelivery(t *testing.T) {
	tier.Slow(t)
	const n = 5_000
	withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
		counts, sink := tc.startTwoWorkers(n, 4, 2*time.Millisecond)
		tc.waitFor("tap", "both at work", func(api.Status) bool { return counts[0].Load() > 100 && counts[1].Load() > 100 })
		if sink.distinctCount() == n {
			t.Fatal("the run has ended before the leave")
		}
		tc.leave("a1")
		st := tc.waitFor("tap", "finished", isFinished)
		sink.checkExactlyOnce(t, n, "a")
		for _, e := range st.Edges {
			if e.RedeliveredTotal != 0 {
				t.Errorf("%s -> %s: %d redelivered by a leave", e.From, e.To, e.RedeliveredTotal)
			}
		}
	})
}

// Two nodes that send to each other, and leave at the same time, do not wait for each other forever. The records in
// flight complete, and nothing that was read is lost.
func TestNeighboursLeaveTogether(t *testing.T) {
	for name, c := range map[string]struct {
		takes time.Duration
		when  func(api.Status) bool
	}{"finished": {0, isFinished}, "in the middle": {20 * time.Millisecond, isFlowing}} {
		t.Run(name, func(t *testing.T) {
			withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
				var count atomic.Int64
				sink := newCountingSink()
				tc.start("bare")
				tc.start("ends", numberTap{n: 1000}.role(), sink.role())
				tc.start("a", countingRole("a", 4, c.takes, &count))
				before := tc.waitFor("bare", name, c.when).Pipelines[0].RecordsOut
				tc.leave("ends", "a")
				if out := uint64(sink.distinctCount()); out < before || out != uint64(count.Load()) {
					t.Errorf("%d at the sink, %d made, %d before", out, count.Load(), before)
				}
			})
		})
	}
}

// A node can leave even if its output comes back to it through a second node, which either stays or leaves too. It
// exits when all its records are acked. If that is impossible, it exits after no ack has come for stuckDrainTimeout.
func TestLeaveWithCycleBetweenNodes(t *testing.T) {
	tier.Slow(t)
	const stays, soon = -1, 100 * time.Millisecond // soon is the extra time that a signal takes to reach a second machine
	for _, c := range []struct {
		first, second string // the roles of the two nodes
		after         time.Duration
		allArrive     bool // every record that was read must arrive
	}{
		{"tap sink", "a b c", stays, true},
		{"tap sink", "a b c", 0, true},
		{"tap sink", "a b c", soon, true},
		{"a b c", "tap sink", soon, true},
		{"sink", "tap a b c", soon, false},
		{"a sink", "tap b c", stays, false},
		{"a sink", "tap b c", 0, false},
		{"a sink", "tap b c", soon, false},
		{"b sink", "tap a c", soon, false},
		{"a c", "tap b sink", soon, false},
	} {
		name := fmt.Sprintf("%s, then %s after %v", c.first, c.second, c.after)
		if c.after == stays {
			name = fmt.Sprintf("%s, not %s", c.first, c.second)
		}
		t.Run(name, func(t *testing.T) {
			withGracefulCluster(t, "tap -> a -> b -> c -> sink", func(t *testing.T, tc *testCluster) {
				const takes = 20 * time.Millisecond
				var sent, others atomic.Int64
				sink := newCountingSink()
				roles := []node.Role{
					numberTap{n: 1000}.role(), countingRole("a", 4, takes, &sent), countingRole("b", 4, takes, &others), countingRole("c", 4, takes, &others), sink.role(),
				}
				tc.start("bare")
				first := tc.start("first", rolesNamed(roles, c.first)...)
				tc.start("second", rolesNamed(roles, c.second)...)
				tc.waitFor("bare", "on its way", isFlowing)
				if c.after == stays {
					tc.leave("first")
				} else {
					first.stop(context.Canceled)
					time.Sleep(c.after)
					tc.leave("first", "second")
				}
				if out := int64(sink.distinctCount()); c.allArrive && out != sent.Load() {
					t.Errorf("%d of %d at the sink", out, sent.Load())
				}
			})
		})
	}
}

// rolesNamed returns the roles whose names are in the space-separated list.
func rolesNamed(roles []node.Role, names string) []node.Role {
	return slices.DeleteFunc(slices.Clone(roles), func(r node.Role) bool { return !slices.Contains(strings.Fields(names), r.Name) })
}

// A leaving node holds records that it cannot send on, and a sink that starts later gets no link from it. The records
// must return to their sender and go to other nodes, so that all of them arrive.
func TestLeavingWorkerReturnsUnsentRecords(t *testing.T) {
	tier.Slow(t)
	const n = 2000 // five seconds of work
	withGracefulCluster(t, "tap -> a -> b -> sink", func(t *testing.T, tc *testCluster) {
		var count atomic.Int64
		var log logCapture
		roles := []node.Role{countingRole("a", 4, 10*time.Millisecond, &count), countingRole("b", 4, 10*time.Millisecond, &count)}
		sinks := []*countingSink{newCountingSink(), newCountingSink()}
		tap := tc.start("tap", numberTap{n: n}.role())
		leaver := tc.startWith(log.install, "leaver", roles...)
		tc.start("sink0", sinks[0].role())
		tc.waitFor("tap", "on its way", isFlowing)
		tc.leave("sink0")
		tc.waitFor("tap", "one voter: a change of voters would hold up the next leave", func(st api.Status) bool {
			return st.Quorum && len(st.Voters) == 1
		})
		leaver.stop(context.Canceled)
		stoppedAt := time.Now()
		tc.waitFor("tap", "it leaves", func(api.Status) bool { return !slices.Contains(tap.View().Roster, "leaver") })
		tc.start("sink1", sinks[1].role())
		tc.leave("leaver")
		if took := time.Since(stoppedAt); took > 2*stuckDrainTimeout {
			t.Errorf("it left after %v, want about %v", took, stuckDrainTimeout)
		}
		if logged := strings.Join(log.linesContaining(""), ""); !regexp.MustCompile(`still draining.* gives_up_in=[0-3]s`).MatchString(logged) {
			t.Errorf("the log does not say how soon the node leaves:\n%s", logged)
		}
		tc.start("heir", roles...)
		tc.waitFor("tap", "finished", isFinished)
		tc.leave("sink1")
		maps.Copy(sinks[0].byNumber, sinks[1].byNumber)
		sinks[0].checkAllArrived(t, n, true)
	})
}

// A leaving node finishes work that takes longer than stuckDrainTimeout. That holds if it also serves the slow role and
// the sink, and if they run elsewhere. The slow role has a "dead" port that no node consumes, which must not matter.
func TestLeaveWaitsForSlowWork(t *testing.T) {
	for leaves, stays := range map[string]string{"a b sink": "", "a": "b sink"} {
		t.Run(leaves, func(t *testing.T) {
			withGracefulCluster(t, "tap -> a -> b -> sink\nb.dead -> log", func(t *testing.T, tc *testCluster) {
				var begun, ended atomic.Int64
				slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
					begun.Add(1)
					if err := sleepCtx(ctx, stuckDrainTimeout+2*time.Second); err != nil {
						return err
					}
					ended.Add(1)
					return e.Emit(ctx, stream.Out{Body: r.Body})
				})
				sink := newCountingSink()
				roles := []node.Role{{Name: "a", Handler: appendName("a")}, {Name: "b", Capacity: 4, Handler: slow}, sink.role()}
				tc.start("tap", numberTap{n: 4}.role())
				tc.start("leaver", rolesNamed(roles, leaves)...)
				tc.start("other", rolesNamed(roles, stays)...)
				tc.waitFor("tap", "in hand", func(api.Status) bool { return begun.Load() == 4 })
				tc.leave("leaver")
				if out := sink.distinctCount(); ended.Load() != 4 || out != 4 {
					t.Errorf("%d of 4 ended, %d at the sink", ended.Load(), out)
				}
			})
		})
	}
}

// sharedNumberTap is a tap with two partitions that all nodes see. It counts the calls to Open.
type sharedNumberTap struct{ opened *atomic.Int64 }

func (sharedNumberTap) Shared() bool                                 { return true }
func (sharedNumberTap) Partitions(context.Context) ([]string, error) { return []string{"x", "y"}, nil }
func (s sharedNumberTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	s.opened.Add(1)
	return numberTap{n: unbounded, interval: 10 * time.Millisecond}.Open(ctx, partition, at)
}

// The shared partition of a leaving node moves to another node immediately, even while its records are still in
// progress.
func TestLeaveHandsOnWhatIsShared(t *testing.T) {
	withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
		var opened, count atomic.Int64
		moved := make(chan struct{})
		blocking := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			count.Add(1)
			select {
			case <-moved:
			case <-ctx.Done():
			}
			return e.Emit(ctx, r.Out)
		})
		roles := []node.Role{{Name: "tap", Tap: sharedNumberTap{&opened}}, {Name: "a", Capacity: 2, Handler: blocking}}
		tc.start("sink", newCountingSink().role())
		leaver := tc.start("leaver", roles...)
		tc.start("other", roles...)
		reads := func(st api.Status, id string) (partitions int) {
			for _, p := range st.Pipelines {
				for _, tap := range p.Taps {
					if tap.Node == id {
						partitions++
					}
				}
			}
			return partitions
		}
		tc.waitFor("sink", "each reads one", func(st api.Status) bool {
			return reads(st, "leaver") == 1 && reads(st, "other") == 1 && opened.Load() >= 2 && count.Load() > 2
		})
		leaver.stop(context.Canceled)
		tc.waitFor("sink", "the other reads both", func(st api.Status) bool { return reads(st, "other") == 2 })
		if len(leaver.done) > 0 {
			t.Error("it left, and nobody had done what was in hand")
		}
		close(moved)
		tc.leave("leaver")
	})
}

// A node without a data directory leaves while its whole-input role holds input or results. Those are lost, so the
// pipeline must fail with an explanation.
func TestLeaveWithSpooledInputFailsPipeline(t *testing.T) {
	for what, lines := range map[string]int{"input": unbounded, "results": 10} {
		t.Run(what, func(t *testing.T) {
			withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
				tc.role("a").Kind = topology.KindWhole
				for i := range tc.initial.Roles {
					tc.initial.Roles[i].Nodes = 1
				}
				tc.start("ends", numberTap{n: lines, interval: 10 * time.Millisecond}.role(), node.Role{Name: "sink", Sink: blockedSink{newCountingSink()}})
				// The program does not read its input, because virtual time stands still while a goroutine waits on a
				// pipe.
				results, input, err := whole.New(whole.Config{Node: "n", Print: func(_ context.Context, _ io.Reader, stdout io.Writer) error {
					_, err := fmt.Fprintln(stdout, "a result")
					return err
				}})
				if err != nil {
					t.Fatal(err)
				}
				tc.start("all", node.Role{Name: "a", Tap: results, Sink: input})
				tc.waitFor("ends", "some "+what, pipelineCond(func(p api.Pipeline) bool {
					bytes, _, _ := results.Waits()
					return what == "input" && bytes > 0 || slices.ContainsFunc(p.Taps, func(tap api.Tap) bool { return tap.Role == "a" && tap.Read > 0 })
				}))
				tc.leave("all")
				const want = "role a: node all has left with its input: start the run again, with --data-dir if nodes may leave"
				tc.waitFor("ends", want, pipelineCond(func(p api.Pipeline) bool { return p.Reason == want }))
			})
		})
	}
}

// stuckDrainTimeout is how long a draining node waits for records that need a missing node, as DESIGN.md promises.
const stuckDrainTimeout = 8 * time.Second
