package why

import (
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

func TestSlowVotersAreBlamedWhenTheyDelayCommits(t *testing.T) {
	s := &state.State{Leader: "a", Voters: []topology.NodeID{"a", "b", "c"}}
	for _, c := range []struct {
		slow  string
		jobs  *topology.Jobs
		named string // expected in the text; empty if the sink remains the bottleneck
	}{
		{"", new(topology.Jobs), ""},
		{"a", new(topology.Jobs), "on a."},
		{"b", new(topology.Jobs), ""},
		{"b c", new(topology.Jobs), "on b, "},
		{"a", nil, ""},
	} {
		samples := map[topology.NodeID]Sample{"a": {}, "b": {}, "c": {}}
		for id := range strings.FieldsSeq(c.slow) {
			samples[topology.NodeID(id)] = Sample{After: report.Node{LogWrite: time.Second}}
		}
		p := state.Pipeline{Pipeline: topology.Pipeline{Roles: []topology.Role{{Jobs: c.jobs}}}}
		got := attributeToSlowVoters(api.Limit{Cause: api.CauseSlowSink}, s, p, samples)
		if (got.Cause == api.CauseSlowVoter) != (c.named != "") || !strings.Contains(got.Text, c.named) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
