package why

import (
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/topology"
)

func TestRowsIsNamedForFewerSlicesThanProcesses(t *testing.T) {
	graph, _ := topology.Parse("in -> w -> out")
	for _, c := range []struct {
		records     string
		inFlight    int64
		readingTaps int
		want        bool
	}{{"table", 1, 0, true}, {"table", 4, 0, false}, {"table", 1, 1, false}, {"", 1, 0, false}} {
		p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{
			{Name: "in", Kind: topology.KindTap, Records: c.records}, {Name: "out", Kind: topology.KindSink},
			{Name: "w", Kind: topology.KindFrame, Records: c.records},
		}}
		s := &state.State{Pipelines: []state.Pipeline{{Pipeline: p}}, Roster: []topology.Node{{ID: "n", Roles: []string{"in", "out", "w"}}}}
		var edge report.Edge
		edge.From, edge.To, edge.InflightRecords = "in", "w", c.inFlight
		node := report.Node{ID: "n", Roles: []report.Role{
			{Pipeline: "p", Role: "in", Tap: true, Times: datapath.Times{Handlers: c.readingTaps}, Edges: []report.Edge{edge}},
			{Pipeline: "p", Role: "w", Times: datapath.Times{Handlers: 4}},
			{Pipeline: "p", Role: "out", Begun: true, Times: datapath.Times{Handlers: 1}},
		}}
		got := Explain(s, map[topology.NodeID]Sample{"n": {Before: node, After: node, Took: Window, CPUs: 4}}, "").Limits[0]
		if strings.Contains(got.Advice, "Lower rows") != c.want {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
