package why

import (
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/topology"
)

// A pipeline must not be reported as keeping up while its tap is far behind, or cannot measure its lag.
func TestDiagnosisIncludesLag(t *testing.T) {
	graph, _ := topology.Parse("in -> out")
	far := api.Lag{Unit: "entries", Behind: 900, Far: true, GrowthPerSecond: -10}
	for name, c := range map[string]struct {
		tap          api.Tap
		slow, paused bool
		cause        api.Cause
		suffix       string
	}{
		"keeps up": {tap: api.Tap{Lag: api.Lag{Unit: "entries", Behind: 2, GrowthPerSecond: 1}}, cause: api.CauseNone, suffix: "(0 lines/s)."},
		"far":      {tap: api.Tap{Lag: far}, cause: api.CauseBehind, suffix: "The tap in is 900 entries behind, and catches up in 1m30s."},
		"slow":     {tap: api.Tap{Lag: far}, slow: true, cause: api.CauseSlowSink, suffix: "and catches up in 1m30s."},
		"falls behind": {
			tap: api.Tap{Lag: api.Lag{Unit: "entries", Behind: 9, GrowthPerSecond: 1}}, slow: true, cause: api.CauseSlowSink,
			suffix: "falls further behind by 1 entry a second.",
		},
		"paused": {tap: api.Tap{Lag: api.Lag{Unit: "bytes", Behind: 9}}, paused: true, cause: api.CausePaused, suffix: "The tap in is 9 B behind."},
		"frozen": {tap: api.Tap{LagError: "no answer"}, cause: api.CauseUnknown, suffix: "The lag of the tap in is not known: no answer."},
	} {
		p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink}}}
		s := &state.State{
			Pipelines: []state.Pipeline{{Pipeline: p, Paused: c.paused}}, Roster: []topology.Node{{ID: "n", Roles: []string{"in", "out"}}},
		}
		in, out := datapath.Times{Handlers: 1, Idle: Window}, datapath.Times{Handlers: 1, Idle: Window}
		if c.slow {
			in, out = datapath.Times{Handlers: 1, Blocked: Window}, datapath.Times{Handlers: 1, Busy: Window}
		}
		n := report.Node{ID: "n", Roles: []report.Role{
			{Pipeline: "p", Role: "in", Tap: true, Times: in, Taps: []api.Tap{c.tap}}, {Pipeline: "p", Role: "out", Begun: true, Times: out},
		}}
		got := Explain(s, map[topology.NodeID]Sample{"n": {After: n, Took: Window}}, "").Limits[0]
		if got.Cause != c.cause || !strings.HasSuffix(got.Text, c.suffix) {
			t.Errorf("%s: %+v, want %s and %q", name, got, c.cause, c.suffix)
		}
	}
}

// Records that are buffered in a sink's open object do not count as stalled, either at the sink or upstream of it.
func TestOpenObjectIsNotABottleneck(t *testing.T) {
	graph, _ := topology.Parse("in -> work -> out")
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "in", Kind: topology.KindTap}, {Name: "work", Kind: topology.KindEach}, {Name: "out", Kind: topology.KindSink},
	}}}
	s := &state.State{Pipelines: []state.Pipeline{p}, Roster: []topology.Node{{ID: "n", Roles: graph.Roles()}}}
	edge := func(from, to string) []report.Edge {
		return []report.Edge{{Edge: api.Edge{From: from, To: to, InflightRecords: 250}}}
	}
	node := func(buffered uint64, times datapath.Times) report.Node {
		return report.Node{ID: "n", Roles: []report.Role{
			{Pipeline: "p", Role: "in", Tap: true, Times: times, Edges: edge("in", "work")},
			{Pipeline: "p", Role: "work", Times: times, Edges: edge("work", "out")},
			{Pipeline: "p", Role: "out", Begun: true, Times: times, Buffered: buffered},
		}}
	}
	for _, buffered := range []uint64{0, 250} {
		after := node(buffered, datapath.Times{Handlers: 1, Busy: Window / 100, Idle: Window})
		limit := Explain(s, map[topology.NodeID]Sample{"n": {Before: node(buffered, datapath.Times{}), After: after, Took: Window}}, "").Limits[0]
		status := report.Survey{Last: map[topology.NodeID]report.Node{"n": after}}.Pipeline(s, p, nil)
		const wantText = "out has 250 records in an open object"
		open := buffered > 0
		if (limit.Cause == api.CauseNone) != open || strings.Contains(limit.Text, wantText) != open || strings.Contains(status.Reason, wantText) != open {
			t.Errorf("%d buffered: why says %+v, and status %q", buffered, limit, status.Reason)
		}
	}
}
