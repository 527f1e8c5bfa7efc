package why

import (
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/topology"
)

func TestInterpretedFilterIsNamedOnlyAtBottleneck(t *testing.T) {
	graph, _ := topology.Parse("in -> w -> out")
	p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
		{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink}, {Name: "w"},
	}}
	s := &state.State{Pipelines: []state.Pipeline{{Pipeline: p}}, Roster: []topology.Node{{ID: "n", Roles: []string{"in", "out", "w"}}}}
	blocked := datapath.Times{Handlers: 1, Blocked: Window}
	busy := datapath.Times{Handlers: 1, Busy: Window}
	for name, c := range map[string]struct {
		step, sink                   datapath.Times
		cpuExhausted, limited, named bool
	}{
		"busy":      {step: busy, named: true},
		"no CPU":    {step: busy, cpuExhausted: true, named: true},
		"rate":      {step: busy, limited: true},
		"slow sink": {step: blocked, sink: busy, cpuExhausted: true},
	} {
		after := report.Node{ID: "n", Roles: []report.Role{
			{Pipeline: "p", Role: "in", Tap: true, Records: 50, Times: blocked},
			{Pipeline: "p", Role: "w", Handled: 50, Times: c.step, RateLimited: c.limited, Interpreted: []string{"a", "b"}},
			{Pipeline: "p", Role: "out", Begun: true, Times: c.sink},
		}}
		got := Explain(s, map[topology.NodeID]Sample{"n": {After: after, Took: Window, CPUs: 1, CPU: 1, CPUSpent: c.cpuExhausted}}, "").Limits[0]
		if got.Role == "" || strings.Contains(got.Text, "interprets `a` and `b`") != c.named {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
