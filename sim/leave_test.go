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
	"weir/node"
	"weir/node/api"
	"weir/node/runner"
	"weir/node/whole"
	"weir/stream"
	"weir/topology"
)

func onItsWay(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut > 10 }

// A node that is stopped leaves without a redelivery, and its work goes on elsewhere.
func TestLeave(t *testing.T) {
	tier.Slow(t)
	const n = 5_000
	inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
		counts, sink := l.twoWorkers(n, 4, 2*time.Millisecond)
		l.until("tap", "both at work", func(api.Status) bool { return counts[0].Load() > 100 && counts[1].Load() > 100 })
		if sink.different() == n {
			t.Fatal("the run has ended before the leave")
		}
		l.leave("a1")
		st := l.until("tap", "finished", finished)
		sink.exactly(t, n, "a")
		for _, e := range st.Edges {
			if e.RedeliveredTotal != 0 {
				t.Errorf("%s -> %s: %d redelivered by a leave", e.From, e.To, e.RedeliveredTotal)
			}
		}
	})
}

// Two nodes that send to each other and leave at the same time do not wait for each other: what is in flight ends, and
// nothing is lost that was read.
func TestNeighboursLeaveTogether(t *testing.T) {
	for name, c := range map[string]struct {
		takes time.Duration
		when  func(api.Status) bool
	}{"finished": {0, finished}, "in the middle": {20 * time.Millisecond, onItsWay}} {
		t.Run(name, func(t *testing.T) {
			inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
				var count atomic.Int64
				sink := newArrivals()
				l.start("bare")
				l.start("ends", numbers{n: 1000}.role(), sink.role())
				l.start("a", counted("a", 4, c.takes, &count))
				before := l.until("bare", name, c.when).Pipelines[0].RecordsOut
				l.leave("ends", "a")
				if out := uint64(sink.different()); out < before || out != uint64(count.Load()) {
					t.Errorf("%d at the sink, %d made, %d before", out, count.Load(), before)
				}
			})
		})
	}
}

// A node leaves by itself though what it sent comes back to it by a node that stays, or leaves as well: when all is
// acked, where it need not go before, else when nothing was for runner.DrainQuiet.
func TestLeaveOfBothEnds(t *testing.T) {
	tier.Slow(t)
	const stays, soon = -1, 100 * time.Millisecond // soon: what a signal to a second machine takes longer
	for _, c := range []struct {
		first, second string // roles of two nodes
		after         time.Duration
		whole         bool // all that was read arrives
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
			inTidyLab(t, "tap -> a -> b -> c -> sink", func(t *testing.T, l *lab) {
				const takes = 20 * time.Millisecond
				var sent, others atomic.Int64
				sink := newArrivals()
				roles := []node.Role{
					numbers{n: 1000}.role(), counted("a", 4, takes, &sent), counted("b", 4, takes, &others), counted("c", 4, takes, &others), sink.role(),
				}
				l.start("bare")
				first := l.start("first", rolesNamed(roles, c.first)...)
				l.start("second", rolesNamed(roles, c.second)...)
				l.until("bare", "on its way", onItsWay)
				if c.after == stays {
					l.leave("first")
				} else {
					first.stop(context.Canceled)
					time.Sleep(c.after)
					l.leave("first", "second")
				}
				if out := int64(sink.different()); c.whole && out != sent.Load() {
					t.Errorf("%d of %d at the sink", out, sent.Load())
				}
			})
		})
	}
}

// rolesNamed picks roles by their names, which spaces separate.
func rolesNamed(roles []node.Role, names string) []node.Role {
	return slices.DeleteFunc(slices.Clone(roles), func(r node.Role) bool { return !slices.Contains(strings.Fields(names), r.Name) })
}

// What a node that leaves has from others, and can send no further, goes back, though there is a new sink: others get
// it, and all arrives.
func TestLeaveOfAStrandedWorker(t *testing.T) {
	tier.Slow(t)
	const n = 2000 // five seconds of work
	inTidyLab(t, "tap -> a -> b -> sink", func(t *testing.T, l *lab) {
		var count atomic.Int64
		var log logLines
		roles := []node.Role{counted("a", 4, 10*time.Millisecond, &count), counted("b", 4, 10*time.Millisecond, &count)}
		sinks := []*arrivals{newArrivals(), newArrivals()}
		tap := l.start("tap", numbers{n: n}.role())
		leaver := l.startWith(log.keep, "leaver", roles...)
		l.start("sink0", sinks[0].role())
		l.until("tap", "on its way", onItsWay)
		l.leave("sink0")
		l.until("tap", "one voter: a change of voters would hold up the next leave", func(st api.Status) bool {
			return st.Quorum && len(st.Voters) == 1
		})
		leaver.stop(context.Canceled)
		told := time.Now()
		l.until("tap", "it leaves", func(api.Status) bool { return !slices.Contains(tap.View().Roster, "leaver") })
		l.start("sink1", sinks[1].role())
		l.leave("leaver")
		if took := time.Since(told); took > 2*runner.DrainQuiet {
			t.Errorf("it left after %v, want about %v", took, runner.DrainQuiet)
		}
		if said := strings.Join(log.with(""), ""); !regexp.MustCompile(`still draining.* gives_up_in=[0-3]s`).MatchString(said) {
			t.Errorf("the log does not say how soon the node leaves:\n%s", said)
		}
		l.start("heir", roles...)
		l.until("tap", "finished", finished)
		l.leave("sink1")
		maps.Copy(sinks[0].paths, sinks[1].paths)
		sinks[0].check(t, n, true)
	})
}

// Work that takes longer than runner.DrainQuiet is finished: by the only node of it, of the role before it and of the sink,
// or elsewhere, though it has a port dead of which no node takes anything.
func TestLeaveWaitsForSlowWork(t *testing.T) {
	for leaves, stays := range map[string]string{"a b sink": "", "a": "b sink"} {
		t.Run(leaves, func(t *testing.T) {
			inTidyLab(t, "tap -> a -> b -> sink\nb.dead -> log", func(t *testing.T, l *lab) {
				var begun, ended atomic.Int64
				slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
					begun.Add(1)
					if err := pause(ctx, runner.DrainQuiet+2*time.Second); err != nil {
						return err
					}
					ended.Add(1)
					return e.Emit(ctx, stream.Out{Body: r.Body})
				})
				sink := newArrivals()
				roles := []node.Role{{Name: "a", Handler: via("a")}, {Name: "b", Capacity: 4, Handler: slow}, sink.role()}
				l.start("tap", numbers{n: 4}.role())
				l.start("leaver", rolesNamed(roles, leaves)...)
				l.start("other", rolesNamed(roles, stays)...)
				l.until("tap", "in hand", func(api.Status) bool { return begun.Load() == 4 })
				l.leave("leaver")
				if out := sink.different(); ended.Load() != 4 || out != 4 {
					t.Errorf("%d of 4 ended, %d at the sink", ended.Load(), out)
				}
			})
		})
	}
}

// sharedNumbers has two partitions that all nodes see. It counts how often one is opened.
type sharedNumbers struct{ opened *atomic.Int64 }

func (sharedNumbers) Shared() bool                                 { return true }
func (sharedNumbers) Partitions(context.Context) ([]string, error) { return []string{"x", "y"}, nil }
func (s sharedNumbers) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	s.opened.Add(1)
	return numbers{n: noEnd, gap: 10 * time.Millisecond}.Open(ctx, partition, at)
}

// What a node read that leaves is read on by another at once, though its records take long.
func TestLeaveHandsOnWhatIsShared(t *testing.T) {
	inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
		var opened, count atomic.Int64
		moved := make(chan struct{})
		inHand := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			count.Add(1)
			select {
			case <-moved:
			case <-ctx.Done():
			}
			return e.Emit(ctx, r.Out)
		})
		roles := []node.Role{{Name: "tap", Tap: sharedNumbers{&opened}}, {Name: "a", Capacity: 2, Handler: inHand}}
		l.start("sink", newArrivals().role())
		leaver := l.start("leaver", roles...)
		l.start("other", roles...)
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
		l.until("sink", "each reads one", func(st api.Status) bool {
			return reads(st, "leaver") == 1 && reads(st, "other") == 1 && opened.Load() >= 2 && count.Load() > 2
		})
		leaver.stop(context.Canceled)
		l.until("sink", "the other reads both", func(st api.Status) bool { return reads(st, "other") == 2 })
		if len(leaver.done) > 0 {
			t.Error("it left, and nobody had done what was in hand")
		}
		close(moved)
		l.leave("leaver")
	})
}

// A node without a data dir that leaves takes the input of its whole role with it, or its results: the pipeline fails, and says why.
func TestLeaveWithTheInput(t *testing.T) {
	for what, lines := range map[string]int{"input": noEnd, "results": 10} {
		t.Run(what, func(t *testing.T) {
			inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
				l.role("a").Kind = topology.KindWhole
				for i := range l.first.Roles {
					l.first.Roles[i].Nodes = 1
				}
				l.start("ends", numbers{n: lines, gap: 10 * time.Millisecond}.role(), node.Role{Name: "sink", Sink: shutSink{newArrivals()}})
				// The program does not read its input: virtual time stands still while a goroutine waits for a pipe.
				results, input, err := whole.New(whole.Config{Node: "n", Print: func(_ context.Context, _ io.Reader, stdout io.Writer) error {
					_, err := fmt.Fprintln(stdout, "a result")
					return err
				}})
				if err != nil {
					t.Fatal(err)
				}
				l.start("all", node.Role{Name: "a", Tap: results, Sink: input})
				l.until("ends", "some "+what, ofPipeline(func(p api.Pipeline) bool {
					bytes, _, _ := results.Waits()
					return what == "input" && bytes > 0 || slices.ContainsFunc(p.Taps, func(tap api.Tap) bool { return tap.Role == "a" && tap.Read > 0 })
				}))
				l.leave("all")
				const want = "role a: node all has left with its input: start the run again, with --data-dir if nodes may leave"
				l.until("ends", want, ofPipeline(func(p api.Pipeline) bool { return p.Reason == want }))
			})
		})
	}
}
