package why

import (
	"testing"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/topology"
)

// Two branches have rate limits. Role narrow has been throttled all along, so it is the bottleneck whatever wide does
// during the window.
func TestTightestRateLimitIsBlamed(t *testing.T) {
	graph, _ := topology.Parse("in -> wide, narrow -> out")
	p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink},
		{Name: "wide", Kind: topology.KindHTTP}, {Name: "narrow", Kind: topology.KindHTTP},
	}}
	s := &state.State{Pipelines: []state.Pipeline{{Pipeline: p}}, Roster: []topology.Node{{ID: "n", Roles: graph.Roles()}}}
	times := func(all, throttled time.Duration, busyPercent time.Duration) datapath.Times {
		busy := all * busyPercent / 100
		return datapath.Times{Handlers: 1, Busy: busy, Idle: all - busy, Paced: throttled}
	}
	node := func(all, wide time.Duration, retries int64) report.Node {
		edges := []report.Edge{{Edge: api.Edge{From: "in", To: "wide", RetryRecords: retries}}}
		return report.Node{ID: "n", Roles: []report.Role{
			{Pipeline: "p", Role: "in", Tap: true, Edges: edges, Times: datapath.Times{Handlers: 1, Blocked: all}},
			{Pipeline: "p", Role: "wide", RateLimited: true, Times: times(all, wide, 30)},
			{Pipeline: "p", Role: "narrow", Times: times(all, all*9/10, 20)},
			{Pipeline: "p", Role: "out", Begun: true, Times: times(all, 0, 0)},
		}}
	}
	for name, after := range map[string]report.Node{
		"wide is at half its rate": node(11*Window, 5*Window+Window/2, 0),
		"wide catches up":          node(11*Window, 6*Window, 0),
		"wide retries":             node(11*Window, 5*Window, 2),
	} {
		sample := Sample{Before: node(10*Window, 5*Window, 0), After: after, Took: Window, CPUs: 1}
		if got := Explain(s, map[topology.NodeID]Sample{"n": sample}, "").Limits[0]; got.Role != "narrow" || got.Cause != api.CauseRate {
			t.Errorf("%s: %+v, want the rate of narrow", name, got)
		}
	}
}
