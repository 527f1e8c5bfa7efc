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

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// A tap that is far faster than the role downstream loses nothing, whether that role has one node or two.
func TestFastTapLosesNothing(t *testing.T) {
	tier.Slow(t)
	const n = 20_000
	for _, workers := range []int{1, 2} {
		t.Run(fmt.Sprint(workers), func(t *testing.T) {
			sink := newCountingSink()
			withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
				tc.start("tap", numberTap{n: n}.role())
				for i := range workers {
					tc.start(fmt.Sprint("a", i), countingRole("a", 10, time.Millisecond, new(atomic.Int64)))
				}
				tc.start("sink", sink.role())
				st := tc.waitFor("tap", "finished", isFinished)
				sink.checkExactlyOnce(t, n, "a")
				if p := st.Pipelines[0]; p.RecordsIn != n || p.RecordsOut != n || p.Duplicates != 0 {
					t.Errorf("status: %+v", p)
				}
			})
			if !sink.isClosed() {
				t.Error("the sink was not closed")
			}
		})
	}
}

// Backpressure from a slow last role stops the tap. The records in flight stay within the send window, and all arrive.
func TestSlowRoleAppliesBackpressure(t *testing.T) {
	const n = 20_000
	withGracefulCluster(t, "tap -> a", func(t *testing.T, tc *testCluster) {
		var count atomic.Int64
		tc.start("tap", numberTap{n: n}.role())
		tc.start("a", node.Role{Name: "a", Capacity: 50, Handler: stream.Each(func(ctx context.Context, _ stream.Record, _ stream.Emitter) error {
			defer count.Add(1)
			return sleepCtx(ctx, 5*time.Millisecond)
		})})
		var maxInflight int64
		tc.waitFor("tap", "finished", func(st api.Status) bool {
			for _, e := range st.Edges {
				maxInflight = max(maxInflight, e.InflightRecords)
			}
			return isFinished(st)
		})
		if count.Load() != n {
			t.Errorf("%d records arrived, want %d", count.Load(), n)
		}
		if maxInflight == 0 || maxInflight > 4096 {
			t.Errorf("at most %d records in flight; want some, within the window of 4096", maxInflight)
		}
	})
}

// A tap without a downstream node loses nothing and buffers nothing. When the sink starts, all records arrive.
func TestTapWaitsForDownstream(t *testing.T) {
	const n = 1000
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		tc.start("tap", numberTap{n: n}.role())
		st := tc.waitFor("tap", "the tap's first record", pipelineCond(func(p api.Pipeline) bool { return p.RecordsIn > 0 }))
		if p := st.Pipelines[0]; p.State != "waiting" || !strings.Contains(p.Reason, "sink") || p.RecordsIn > 1 {
			t.Errorf("alone: %+v", p)
		}
		if held := st.Nodes[0].HeldBytes; held != 0 {
			t.Errorf("alone: %d bytes held", held)
		}
		sink := newCountingSink()
		tc.start("sink", sink.role())
		tc.waitFor("tap", "finished", isFinished)
		sink.checkExactlyOnce(t, n, "")
	})
}

// startTwoWorkers starts "tap -> a -> sink", with the nodes a0 and a1 for role a. The tap starts reading once all links
// are open.
func (tc *testCluster) startTwoWorkers(n, capacity int, takes time.Duration) (counts *[2]atomic.Int64, sink *countingSink) {
	tc.t.Helper()
	counts, sink = new([2]atomic.Int64), newCountingSink()
	linked := make(chan struct{})
	tc.start("tap", numberTap{n: n, begin: linked}.role())
	for i := range counts {
		tc.start(fmt.Sprint("a", i), countingRole("a", capacity, takes, &counts[i]))
	}
	tc.start("sink", sink.role())
	tc.waitFor("tap", "all links", func(st api.Status) bool {
		return len(st.Edges) == 2 && st.Edges[0].Links == 2 && st.Edges[1].Links == 2
	})
	close(linked)
	return counts, sink
}

// Each of two equal nodes gets between 45% and 55% of the records.
func TestEqualNodesShareLoadEvenly(t *testing.T) {
	tier.Slow(t)
	const n = 10_000
	withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
		counts, sink := tc.startTwoWorkers(n, 10, 10*time.Millisecond)
		tc.waitFor("tap", "finished", isFinished)
		sink.checkExactlyOnce(t, n, "a")
		if a := counts[0].Load(); a < n*45/100 || a > n*55/100 {
			t.Errorf("the nodes got %d and %d of %d records", a, counts[1].Load(), n)
		}
	})
}

// A record that fails three times stops the run, and the status on another node gives the reason.
func TestFailureStopsTheRun(t *testing.T) {
	withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
		tc.start("tap", numberTap{n: 1000, suffix: ` "x"`}.role())
		tc.start("a", node.Role{Name: "a", Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			if string(r.Body) == `500 "x"` {
				return errors.New("no such user")
			}
			return e.Emit(ctx, r.Out)
		})})
		tc.start("sink", newCountingSink().role())
		st := tc.waitFor("tap", "failed", pipelineCond(func(p api.Pipeline) bool { return p.State == "failed" }))
		want := `role a failed 3 times on record 500 of its source, "500 \"x\"": no such user`
		if p := st.Pipelines[0]; p.Reason != want {
			t.Errorf("reason %q, want %q", p.Reason, want)
		}
	})
}

// A role that needs a tag waits for a node with that tag, and runs on no other node.
func TestRoleRunsOnlyOnTaggedNodes(t *testing.T) {
	const n = 1000
	withGracefulCluster(t, "tap -> a -> sink", func(t *testing.T, tc *testCluster) {
		tc.role("a").Needs = []string{"gpu"}
		var untagged, tagged atomic.Int64
		sink := newCountingSink()
		tc.start("tap", numberTap{n: n}.role())
		tc.start("untagged", countingRole("a", 10, 0, &untagged))
		tc.startWith(func(cfg *node.Config) { cfg.Tags = []string{"big"} }, "sink", sink.role())
		tc.waitFor("tap", "waiting for a node with the tag", func(st api.Status) bool {
			return len(tc.nodes["tap"].View().Roster) == 3 && len(st.Pipelines) == 1 && st.Pipelines[0].State == "waiting" &&
				st.Pipelines[0].Reason == "no node serves role a with --tag gpu"
		})
		tc.startWith(func(cfg *node.Config) { cfg.Tags = []string{"big", "gpu"} }, "tagged", countingRole("a", 10, 0, &tagged))
		tc.waitFor("tap", "finished", isFinished)
		sink.checkExactlyOnce(t, n, "a")
		if untagged.Load() != 0 || tagged.Load() != n {
			t.Errorf("%d records without the tag, %d with it; want 0 and %d", untagged.Load(), tagged.Load(), n)
		}
	})
}

// A finished tap is not read again when its node, which has no data directory, is replaced by another node on the same
// machine.
func TestTapOfANodeWithoutADataDirIsReadOnce(t *testing.T) {
	const n = 100
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		sink, machine := newCountingSink(), func(cfg *node.Config) { cfg.Machine = "m" }
		tc.start("sink", sink.role())
		tc.startWith(machine, "first", numberTap{n: n}.role())
		tc.waitFor("sink", "finished", isFinished)
		tc.leave("first")
		second := tc.startWith(machine, "second", numberTap{n: n}.role())
		tc.waitFor("sink", "finished again", func(st api.Status) bool {
			r := second.Reports(t.Context(), []topology.NodeID{"second"})["second"]
			return isFinished(st) && len(r.Roles) == 1 && r.Roles[0].Done
		})
		sink.checkExactlyOnce(t, n, "")
	})
}

// smallMTU drops the packets that carry a record of largeRecordTap, but lets heartbeats through.
var smallMTU = fault.MTU{Bytes: 628}

func largeRecordTap(end <-chan struct{}) node.Role {
	return numberTap{n: unbounded, suffix: strings.Repeat("x", 800), interval: 10 * time.Millisecond, end: end}.role()
}

// Within five seconds, the status names a link whose large packets are all lost.
func TestSilentLinkIsNamed(t *testing.T) {
	withGracefulCluster(t, "tap -> sink", func(t *testing.T, tc *testCluster) {
		end := make(chan struct{})
		tc.start("n1", largeRecordTap(end))
		tc.start("n2", newCountingSink().role())
		tc.waitFor("n1", "records flow", pipelineCond(func(p api.Pipeline) bool { return p.RecordsOut > 0 }))
		lift, imposedAt := tc.net.Impose(smallMTU, fault.Scope{}), time.Now()
		st := tc.waitFor("n1", "the link is named", pipelineCond(func(p api.Pipeline) bool {
			return strings.Contains(p.Reason, "link tap -> sink to n2 is stalled")
		}))
		if took := time.Since(imposedAt); took > 5*time.Second {
			t.Errorf("it is named after %s", took)
		}
		if p := st.Pipelines[0]; p.State != "waiting" || !strings.Contains(p.Reason, "1228 bytes") {
			t.Errorf("%s: %s", p.State, p.Reason)
		}
		lift()
		close(end)
		tc.waitFor("n1", "all records are there", isFinished)
	})
}

// The status also names a link into a lossy branch that carries nothing, but the pipeline does not wait for it.
func TestSilentLossyLink(t *testing.T) {
	withGracefulCluster(t, "tap -> sink, log", func(t *testing.T, tc *testCluster) {
		tc.initial.Lossy = []topology.EdgeLossy{{Edge: topology.Edge{From: "tap", To: "log"}, DropPolicy: topology.LossyNewest}}
		tc.startWith(func(cfg *node.Config) { cfg.Voters = 1 }, "n1", largeRecordTap(nil), newCountingSink().role())
		tc.start("n2", node.Role{Name: "log", Sink: newCountingSink()})
		tc.waitFor("n1", "records reach the branch", func(st api.Status) bool {
			return slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Role == "log" && r.RecordsTotal > 0 })
		})
		defer tc.net.Impose(smallMTU, fault.Scope{From: []string{"n1"}})()
		st := tc.waitFor("n1", "the link is named", pipelineCond(func(p api.Pipeline) bool {
			return strings.Contains(p.Reason, "link tap -> log to n2 is stalled")
		}))
		if p := st.Pipelines[0]; p.State != "running" {
			t.Errorf("%s: %s", p.State, p.Reason)
		}
	})
}
