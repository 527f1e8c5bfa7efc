package sim

import (
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// After the nodes of the sink and the tap have restarted, all nodes give the same totals, although only one was asked before.
// The totals include what the earlier incarnations had reported, and their start is that of those incarnations.
func TestAllNodesGiveTheSameTotalsAfterRestarts(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot = tc.t.TempDir()
		newSink := func() node.Role { return node.Role{Name: "sink", Sink: newCountingSink()} }
		for _, id := range []string{"n1", "n2", "n3"} {
			tc.start(id, slowRole("a", time.Millisecond, 0))
		}
		tc.waitFor("n1", "three voters", hasVoters(3))
		startMS := time.Now().UnixMilli()
		tc.start("tap", newUnboundedTap(100*time.Millisecond, 10))
		tc.start("sink", newSink())
		awaitWritten := func(records uint64) api.Pipeline {
			return tc.waitFor("n2", "records at the sink", func(st api.Status) bool { return st.Pipelines[0].RecordsOut >= records }).Pipelines[0]
		}
		awaitWritten(100)
		restartMS := time.Now().UnixMilli()
		tc.leave("sink")
		tc.restart("sink", newSink())
		beforeKill := awaitWritten(200)
		tc.kill("tap")
		tc.restart("tap", newUnboundedTap(100*time.Millisecond, 10))
		time.Sleep(10 * time.Second) // virtual time, in which nobody asks for the status
		if err := tc.nodes["n1"].Pause(tc.t.Context(), "p", true); err != nil {
			tc.t.Fatal(err)
		}
		if err := tc.nodes["n1"].Quiesce(tc.t.Context(), "p"); err != nil {
			tc.t.Fatal(err)
		}

		type totals struct {
			linesIn, linesOut, onEdge uint64
			inSinceMS, outSinceMS     int64
		}
		totalsAt := func(id string) totals {
			st, _ := tc.nodes[id].Status(tc.t.Context()) // fails only if the context is done
			p := st.Pipelines[0]
			return totals{p.LinesIn, p.LinesOut, st.Edges[0].RecordsTotal, p.InSinceMS, p.OutSinceMS}
		}
		want := totalsAt("tap")
		if want.linesIn <= beforeKill.LinesIn || want.linesOut < beforeKill.LinesOut {
			tc.t.Errorf("the totals are %+v, but were %d and %d before", want, beforeKill.LinesIn, beforeKill.LinesOut)
		}
		if min(want.inSinceMS, want.outSinceMS) < startMS || max(want.inSinceMS, want.outSinceMS) >= restartMS {
			tc.t.Errorf("the totals are %+v, want starts from %d to %d", want, startMS, restartMS)
		}
		for _, id := range []string{"sink", "n1", "n3", "n2", "tap"} {
			if got := totalsAt(id); got != want {
				tc.t.Errorf("node %s has the totals %+v, want %+v", id, got, want)
			}
		}
	})
}
