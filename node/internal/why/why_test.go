package why

import (
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/topology"
)

// A tap is blocked by a program that is always busy. Blocks are only advised if the program starts once per line.
func TestBlocksAreAdvisedForProgramPerLine(t *testing.T) {
	graph, _ := topology.Parse("in -> w -> out")
	for _, c := range []struct {
		records string
		mode    topology.Kind
		named   bool
	}{{"line", topology.KindEach, true}, {"block", topology.KindEach, false}, {"line", topology.KindLine, false}} {
		p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
			{Name: "in", Kind: topology.KindTap, Records: c.records}, {Name: "out", Kind: topology.KindSink}, {Name: "w", Kind: c.mode},
		}}
		s := &state.State{Pipelines: []state.Pipeline{{Pipeline: p}}, Roster: []topology.Node{{ID: "n", Roles: []string{"in", "out", "w"}}}}
		after := report.Node{ID: "n", Roles: []report.Role{
			{Pipeline: "p", Role: "in", Tap: true, Records: 50, Times: datapath.Times{Handlers: 1, Blocked: Window}},
			{Pipeline: "p", Role: "w", Handled: 50, Times: datapath.Times{Handlers: 1, Busy: Window}},
			{Pipeline: "p", Role: "out", Begun: true, Times: datapath.Times{Handlers: 1, Idle: Window}},
		}}
		got := Explain(s, map[topology.NodeID]Sample{"n": {After: after, Took: Window, CPUs: 1}}, "").Limits[0]
		if got.Role != "w" || strings.Contains(got.Advice, "records: block") != c.named {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

// The pipeline stalls in ways that no role's timings reveal. Only the case that is simply idle may count as healthy.
func TestStalledPipelineIsNotReportedHealthy(t *testing.T) {
	graph, _ := topology.Parse("in -> w -> out")
	for name, c := range map[string]struct {
		edge   api.Edge
		claims []state.Claim
		idle   string
		want   string
	}{
		"no input":      {idle: "a is missing", want: "in waits for input on n: a is missing."},
		"idle":          {want: "nothing limits it"},
		"keys wait":     {edge: api.Edge{WaitingSlots: 3}, want: "wait for their node"},
		"none is acked": {edge: api.Edge{InflightRecords: 1}, want: "It is stalled"},
		"holder gone":   {claims: []state.Claim{{Role: "w", Partition: "c:result", Holder: "c"}}, want: "w waits for node c"},
		"reader gone":   {claims: []state.Claim{{Role: "in", Partition: "c:x", Holder: "c"}}, want: "it waits: c:x of role in waits for node c"},
	} {
		p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
			{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink}, {Name: "w", Kind: topology.KindWhole, Nodes: 1},
		}}
		s := &state.State{
			Pipelines: []state.Pipeline{{Pipeline: p, Claims: c.claims}}, Roster: []topology.Node{{ID: "n", Roles: []string{"in", "out", "w"}}},
		}
		c.edge.From, c.edge.To = "in", "w"
		times := datapath.Times{Handlers: 1}
		n := report.Node{ID: "n", Roles: []report.Role{
			{Pipeline: "p", Role: "in", Tap: true, Times: times, Idle: c.idle, Edges: []report.Edge{{Edge: c.edge}}},
			{Pipeline: "p", Role: "w", Tap: true, Times: times}, {Pipeline: "p", Role: "out", Begun: true, Times: times},
		}}
		got := Explain(s, map[topology.NodeID]Sample{"n": {Before: n, After: n, Took: Window}}, "").Limits[0]
		if !strings.Contains(got.Text, c.want) || (got.Cause == api.CauseNone) != (name == "idle") {
			t.Errorf("%s: %+v, want %q", name, got, c.want)
		}
	}
}

// A tap is blocked by a high-latency link, while the sink looks busy and the network loses packets.
func TestMemoryLimitedLinkIsBlamedFirst(t *testing.T) {
	graph, _ := topology.Parse("in -> out")
	p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink}}}
	s := &state.State{
		Pipelines: []state.Pipeline{{Pipeline: p}},
		Roster:    []topology.Node{{ID: "a", Roles: []string{"in"}}, {ID: "b", Roles: []string{"out"}}},
	}
	const trip = 50 * time.Millisecond
	blocked, busy, idle := datapath.Times{Handlers: 1, Blocked: Window}, datapath.Times{Handlers: 1, Busy: Window}, datapath.Times{Handlers: 1, Idle: Window}
	for name, c := range map[string]struct {
		lowMem    *datapath.MemoryLimited
		tap, sink datapath.Times
		cause     api.Cause
		advice    string
	}{
		"sender":        {&datapath.MemoryLimited{Peer: "b", RoundTrip: trip}, blocked, idle, api.CauseMemory, "--memory of node a."},
		"receiver":      {&datapath.MemoryLimited{Peer: "b", RoundTrip: trip, AtPeer: true}, blocked, busy, api.CauseMemory, "--memory of node b."},
		"nothing waits": {&datapath.MemoryLimited{Peer: "b", RoundTrip: trip}, idle, idle, api.CauseNone, ""},
		"slow sink":     {nil, blocked, busy, api.CauseSlowSink, ""},
		"lost packets":  {nil, blocked, idle, api.CauseNetworkLoss, ""},
	} {
		edge := report.NewEdge("p", datapath.EdgeStats{Edge: graph.Edges[0], Acked: 50, MemoryLimited: c.lowMem})
		a := report.Node{ID: "a", Roles: []report.Role{{Pipeline: "p", Role: "in", Tap: true, Times: c.tap, Edges: []report.Edge{edge}}}}
		if c.tap == blocked {
			a.Paths = map[topology.NodeID]report.Path{"b": {Sent: 100, Lost: 10}}
		}
		b := report.Node{ID: "b", Roles: []report.Role{{Pipeline: "p", Role: "out", Begun: true, Times: c.sink}}}
		got := Explain(s, map[topology.NodeID]Sample{"a": {After: a, Took: Window}, "b": {After: b, Took: Window}}, "").Limits[0]
		named := strings.Contains(got.Text, "from a to b, a round trip to the sinks takes 50 ms")
		if got.Cause != c.cause || !strings.Contains(got.Advice, c.advice) || named != (c.cause == api.CauseMemory) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
