package why

import (
	"testing"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

// A function that loads again because its calls fail is reported as failing.
func TestFailureComesBeforeLoading(t *testing.T) {
	graph, _ := topology.Parse("in -> work")
	p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{{Name: "in", Kind: topology.KindTap}, {Name: "work", Kind: topology.KindFrame}}}
	s := &state.State{Pipelines: []state.Pipeline{{Pipeline: p}}, Roster: []topology.Node{{ID: "n", Roles: graph.Roles()}}}
	for name, c := range map[string]struct {
		work report.Role
		want api.Cause
	}{
		"the first load":    {report.Role{NoSuccess: true}, api.CauseLoading},
		"an outage":         {report.Role{Waits: "all calls are failing"}, api.CauseRetry},
		"only dead letters": {report.Role{NoSuccess: true, FailedLines: 3}, api.CauseRetry},
		"a few bad lines":   {report.Role{FailedLines: 3}, api.CauseLoading},
	} {
		after := func(loading time.Duration) report.Node {
			c.work.Pipeline, c.work.Role, c.work.Loading = "p", "work", loading
			return report.Node{ID: "n", Roles: []report.Role{{Pipeline: "p", Role: "in", Tap: true}, c.work}}
		}
		got := Explain(s, map[topology.NodeID]Sample{"n": {Before: after(time.Second), After: after(time.Second + Window), Took: Window}}, "")
		if got.Limits[0].Cause != c.want {
			t.Errorf("%s: got %+v, want the cause %s", name, got.Limits[0], c.want)
		}
	}
}
