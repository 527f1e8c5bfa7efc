package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// A tap that is far faster than the role downstream loses nothing, with one node of that role and with two.
func TestFlood(t *testing.T) {
	tier.Slow(t)
	const n = 20_000
	for _, workers := range []int{1, 2} {
		t.Run(fmt.Sprint(workers), func(t *testing.T) {
			sink := newArrivals()
			inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
				l.start("tap", numbers{n: n}.role())
				for i := range workers {
					l.start(fmt.Sprint("a", i), counted("a", 10, time.Millisecond, new(atomic.Int64)))
				}
				l.start("sink", sink.role())
				st := l.until("tap", "finished", finished)
				sink.exactly(t, n, "a")
				if p := st.Pipelines[0]; p.RecordsIn != n || p.RecordsOut != n || p.Duplicates != 0 {
					t.Errorf("status: %+v", p)
				}
			})
			if !sink.ended() {
				t.Error("the sink was not closed")
			}
		})
	}
}

// Backpressure from a slow last role stops the tap: what is in flight stays within the window, and all records arrive.
func TestSlowEnd(t *testing.T) {
	const n = 20_000
	inTidyLab(t, "tap -> a", func(t *testing.T, l *lab) {
		var count atomic.Int64
		l.start("tap", numbers{n: n}.role())
		l.start("a", node.Role{Name: "a", Capacity: 50, Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			defer count.Add(1)
			return pause(ctx, 5*time.Millisecond)
		})})
		var most int64
		l.until("tap", "finished", func(st api.Status) bool {
			for _, e := range st.Edges {
				most = max(most, e.InflightRecords)
			}
			return finished(st)
		})
		if count.Load() != n {
			t.Errorf("%d records arrived, want %d", count.Load(), n)
		}
		if most == 0 || most > 4096 {
			t.Errorf("at most %d records in flight; want some, within the window of 4096", most)
		}
	})
}

// A tap that is alone loses nothing and holds nothing. When the sink comes, all records arrive.
func TestNoDownstream(t *testing.T) {
	const n = 1000
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		l.start("tap", numbers{n: n}.role())
		st := l.until("tap", "the tap's first record", ofPipeline(func(p api.Pipeline) bool { return p.RecordsIn > 0 }))
		if p := st.Pipelines[0]; p.State != "waiting" || !strings.Contains(p.Reason, "sink") || p.RecordsIn > 1 {
			t.Errorf("alone: %+v", p)
		}
		if held := st.Nodes[0].HeldBytes; held != 0 {
			t.Errorf("alone: %d bytes held", held)
		}
		sink := newArrivals()
		l.start("sink", sink.role())
		l.until("tap", "finished", finished)
		sink.exactly(t, n, "")
	})
}

// twoWorkers starts "tap -> a -> sink" with the nodes a0 and a1. The tap begins when all links are open.
func (l *lab) twoWorkers(n, capacity int, takes time.Duration) (counts *[2]atomic.Int64, sink *arrivals) {
	l.t.Helper()
	counts, sink = new([2]atomic.Int64), newArrivals()
	linked := make(chan struct{})
	l.start("tap", numbers{n: n, begin: linked}.role())
	for i := range counts {
		l.start(fmt.Sprint("a", i), counted("a", capacity, takes, &counts[i]))
	}
	l.start("sink", sink.role())
	l.until("tap", "all links", func(st api.Status) bool {
		return len(st.Edges) == 2 && st.Edges[0].Links == 2 && st.Edges[1].Links == 2
	})
	close(linked)
	return counts, sink
}

// Each of two equal nodes gets between 45 and 55 % of the records.
func TestFairness(t *testing.T) {
	tier.Slow(t)
	const n = 10_000
	inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
		counts, sink := l.twoWorkers(n, 10, 10*time.Millisecond)
		l.until("tap", "finished", finished)
		sink.exactly(t, n, "a")
		if a := counts[0].Load(); a < n*45/100 || a > n*55/100 {
			t.Errorf("the nodes got %d and %d of %d records", a, counts[1].Load(), n)
		}
	})
}

// A record that fails three times stops the run, and another node says why.
func TestFailureStopsTheRun(t *testing.T) {
	inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
		l.start("tap", numbers{n: 1000, suffix: ` "x"`}.role())
		l.start("a", node.Role{Name: "a", Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if string(r.Body) == `500 "x"` {
				return errors.New("no such user")
			}
			return e.Emit(ctx, r.Out)
		})})
		l.start("sink", newArrivals().role())
		st := l.until("tap", "failed", ofPipeline(func(p api.Pipeline) bool { return p.State == "failed" }))
		want := `role a failed 3 times on record 500 of its source, "500 \"x\"": no such user`
		if p := st.Pipelines[0]; p.Reason != want {
			t.Errorf("reason %q, want %q", p.Reason, want)
		}
	})
}

// A role that needs a tag waits for a node that has it, and no other works for it.
func TestTags(t *testing.T) {
	const n = 1000
	inTidyLab(t, "tap -> a -> sink", func(t *testing.T, l *lab) {
		l.role("a").Needs = []string{"gpu"}
		var untagged, tagged atomic.Int64
		sink := newArrivals()
		l.start("tap", numbers{n: n}.role())
		l.start("untagged", counted("a", 10, 0, &untagged))
		l.startWith(func(cfg *node.Config) { cfg.Tags = []string{"big"} }, "sink", sink.role())
		l.until("tap", "waiting for a node with the tag", func(st api.Status) bool {
			return len(l.nodes["tap"].View().Roster) == 3 && len(st.Pipelines) == 1 && st.Pipelines[0].State == "waiting" &&
				st.Pipelines[0].Reason == "no node serves role a with --tag gpu"
		})
		l.startWith(func(cfg *node.Config) { cfg.Tags = []string{"big", "gpu"} }, "tagged", counted("a", 10, 0, &tagged))
		l.until("tap", "finished", finished)
		sink.exactly(t, n, "a")
		if untagged.Load() != 0 || tagged.Load() != n {
			t.Errorf("%d records without the tag, %d with it; want 0 and %d", untagged.Load(), tagged.Load(), n)
		}
	})
}

// A tap that was read to its end stays so when its node, which keeps nothing, is replaced by another of the same machine.
func TestTapOfANodeWithoutADataDirIsReadOnce(t *testing.T) {
	const n = 100
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		sink, machine := newArrivals(), func(cfg *node.Config) { cfg.Machine = "m" }
		l.start("sink", sink.role())
		l.startWith(machine, "first", numbers{n: n}.role())
		l.until("sink", "finished", finished)
		l.leave("first")
		second := l.startWith(machine, "second", numbers{n: n}.role())
		l.until("sink", "finished again", func(st api.Status) bool {
			r := second.Reports(t.Context(), []topology.NodeID{"second"})["second"]
			return finished(st) && len(r.Roles) == 1 && r.Roles[0].Done
		})
		sink.exactly(t, n, "")
	})
}

// narrowPath loses the packets that hold a record of fullPackets, and lets heartbeats pass.
var narrowPath = fault.MTU{Bytes: 628}

func fullPackets(end <-chan struct{}) node.Role {
	return numbers{n: noEnd, suffix: strings.Repeat("x", 800), gap: 10 * time.Millisecond, end: end}.role()
}

// Status names a link whose full packets are lost, within five seconds.
func TestSilentLinkIsNamed(t *testing.T) {
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		end := make(chan struct{})
		l.start("n1", fullPackets(end))
		l.start("n2", newArrivals().role())
		l.until("n1", "records flow", ofPipeline(func(p api.Pipeline) bool { return p.RecordsOut > 0 }))
		lift, fell := l.net.Impose(narrowPath, fault.Scope{}), time.Now()
		st := l.until("n1", "the link is named", ofPipeline(func(p api.Pipeline) bool {
			return strings.Contains(p.Reason, "link tap -> sink to n2 carries nothing")
		}))
		if took := time.Since(fell); took > 5*time.Second {
			t.Errorf("it is named after %s", took)
		}
		if p := st.Pipelines[0]; p.State != "waiting" || !strings.Contains(p.Reason, "1228 bytes") {
			t.Errorf("%s: %s", p.State, p.Reason)
		}
		lift()
		close(end)
		l.until("n1", "all records are there", finished)
	})
}

// A silent link into a lossy branch is named too, but nothing waits for it.
func TestSilentLossyLink(t *testing.T) {
	inTidyLab(t, "tap -> sink, log", func(t *testing.T, l *lab) {
		l.first.Lossy = []topology.EdgeLossy{{Edge: topology.Edge{From: "tap", To: "log"}, Drops: topology.LossyNewest}}
		l.startWith(func(cfg *node.Config) { cfg.Voters = 1 }, "n1", fullPackets(nil), newArrivals().role())
		l.start("n2", node.Role{Name: "log", Sink: newArrivals()})
		l.until("n1", "records reach the branch", func(st api.Status) bool {
			return slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Role == "log" && r.RecordsTotal > 0 })
		})
		defer l.net.Impose(narrowPath, fault.Scope{From: []string{"n1"}})()
		st := l.until("n1", "the link is named", ofPipeline(func(p api.Pipeline) bool {
			return strings.Contains(p.Reason, "link tap -> log to n2 carries nothing")
		}))
		if p := st.Pipelines[0]; p.State != "running" {
			t.Errorf("%s: %s", p.State, p.Reason)
		}
	})
}
