package state

import (
	"fmt"
	"testing"

	"weir/internal/formatversion"
	"weir/topology"
)

// A backup lacks the state of roles with `mode: whole`. Each case checks whether the restored pipeline resumes, starts
// over, fails or stays finished.
func TestRestoreWithStatefulRole(t *testing.T) {
	retains := func(kind string) func(*Pipeline) {
		return func(p *Pipeline) { p.PlanFingerprint = fmt.Sprintf(`{"roles":{"sum":{"keeps":%q}}}`, kind) }
	}
	ordered := func(p *Pipeline) { p.Roles[1].Assembly = topology.AssemblyOrder }
	midRun := func(p *Pipeline) { p.Claims[0].Done, p.Claims[0].Delivered = false, false }
	for name, tc := range map[string]struct {
		edits []func(*Pipeline)
		want  string
	}{
		"it holds nothing":             {nil, "goes on"},
		"its sink keeps an order":      {[]func(*Pipeline){ordered, retains("pending")}, "goes on"},
		"an upsert table needs it":     {[]func(*Pipeline){retains("all")}, "fails"},
		"the same without a basis":     {[]func(*Pipeline){ordered}, "fails"},
		"the same within a run":        {[]func(*Pipeline){retains("all"), midRun}, "fails"},
		"it drops repeats":             {[]func(*Pipeline){retains("keys")}, "fails"},
		"within a run":                 {[]func(*Pipeline){midRun}, "starts over"},
		"only the tap has ended a run": {[]func(*Pipeline){func(p *Pipeline) { p.Claims[0].Delivered = false }}, "starts over"},
		"it has no schedule":           {[]func(*Pipeline){func(p *Pipeline) { p.Schedule.Cron = "" }}, "stays finished"},
	} {
		graph, _ := topology.Parse("in -> sum -> out")
		p := Pipeline{
			Pipeline: topology.Pipeline{Name: "p", Graph: graph, Schedule: topology.Schedule{Cron: "@daily"}, Roles: []topology.Role{
				{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink}, {Name: "sum", Kind: topology.KindWhole},
			}},
			Claims: []Claim{{Role: "in", Partition: "a:f", Done: true, Delivered: true}, {Role: "sum", Partition: "shard-0", Done: true}},
			Shards: []Shard{{Role: "sum", Owner: Replica{"a", 5}}},
			Runs:   Runs{SucceededMS: 1},
		}
		for _, edit := range tc.edits {
			edit(&p)
		}
		s, warnings := Restored(&State{FeatureVersion: formatversion.Backlogs, Pipelines: []Pipeline{p}}, 1)
		p = s.Pipelines[0]
		var got string
		switch {
		case s.prepareRun(&p) != nil && !s.Resumes(p):
			got = "fails"
		case len(p.Claims)+len(p.Shards) == 0:
			got = "starts over"
		case len(p.Claims) == 1 && len(p.Shards) == 0:
			got = "goes on"
		case len(p.Shards) == 1 && p.Shards[0].Owner.Store == invalidStoreID:
			got = "stays finished"
		}
		if got != tc.want || (len(warnings) == 0) != (got == "goes on") {
			t.Errorf("%s: the pipeline %s with the notes %q, want that it %s", name, got, warnings, tc.want)
		}
	}
}
