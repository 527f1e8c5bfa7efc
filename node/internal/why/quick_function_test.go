package why

import (
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/topology"
)

func TestBlocksAndBodyAreAdvisedForQuickFunction(t *testing.T) {
	graph, _ := topology.Parse("in -> w -> out")
	for _, c := range []struct {
		records, output        string
		calls                  uint64
		isFunction, hasBody    bool
		wantsBlocks, wantsBody bool
	}{
		{"line", "merge", 50_000, true, false, true, true},
		{"line", "merge", 50_000, true, true, true, false},
		{"line", "replace", 50_000, true, false, true, false},
		{"line", "merge", 50, true, false, false, false},
		{"line", "merge", 50_000, false, false, false, false},
		{"block", "merge", 50_000, true, false, false, true},
	} {
		p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
			{Name: "in", Kind: topology.KindTap, Records: c.records}, {Name: "out", Kind: topology.KindSink},
			{Name: "w", Kind: topology.KindFrame, Settings: map[string]string{"output": c.output}},
		}}
		s := &state.State{Pipelines: []state.Pipeline{{Pipeline: p}}, Roster: []topology.Node{{ID: "n", Roles: []string{"in", "out", "w"}}}}
		after := report.Node{ID: "n", Roles: []report.Role{
			{Pipeline: "p", Role: "in", Tap: true, Records: c.calls, Times: datapath.Times{Handlers: 1, Blocked: Window}},
			{Pipeline: "p", Role: "w", Handled: c.calls, IsFunction: c.isFunction, HasBody: c.hasBody, Times: datapath.Times{Handlers: 1, Busy: Window}},
			{Pipeline: "p", Role: "out", Begun: true, Times: datapath.Times{Handlers: 1, Idle: Window}},
		}}
		got := Explain(s, map[topology.NodeID]Sample{"n": {After: after, Took: Window, CPUs: 1}}, "").Limits[0]
		if strings.Contains(got.Advice, "records: block on in") != c.wantsBlocks || strings.Contains(got.Advice, "body on w") != c.wantsBody {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
