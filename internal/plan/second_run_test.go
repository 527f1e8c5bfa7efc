package plan

import (
	"testing"

	"weir/internal/connector"
)

// planOfGraph returns the plan of a graph whose roles are taken from sampleRoles.
func planOfGraph(t *testing.T, graph string) *Plan {
	return New(mustParse(t, pipelineText(graph)), RunMode{})
}

func TestLateInputPolicy(t *testing.T) {
	for graph, want := range map[string]RerunBehavior{
		"file -> sort -> out":                              RerunSeparateResult,
		"stdin -> sort -> upsert":                          RerunSeparateResult,
		"file -> sort -> upsert":                           RerunCumulativeResult,
		"group -> sort -> upsert":                          RerunCumulativeResult,
		"file -> sort -> step -> upsert; step.dead -> out": RerunCumulativeResult,
		"file -> sort -> upsert, out":                      RerunRejectsInput,
		"file, stdin -> sort -> upsert":                    RerunRejectsInput,
		"file -> sort -> uniq -> upsert":                   RerunRejectsInput,
		"file -> uniq -> sort -> upsert":                   RerunRejectsInput,
	} {
		if got := planOfGraph(t, graph).LateInputPolicy("sort"); got != want {
			t.Errorf("%s: %s, want %s", graph, got, want)
		}
	}
}

func TestUpsertedSessionWindowsRejectLateInput(t *testing.T) {
	for role, want := range map[string]RerunBehavior{"hourly": RerunCumulativeResult, "visits": RerunRejectsInput} {
		if got := planOfGraph(t, "file -> "+role+" -> upsert").LateInputPolicy(role + "-total"); got != want {
			t.Errorf("%s: %s, want %s", role, got, want)
		}
	}
}

func TestSinkFeedSummarizesUpstreamTaps(t *testing.T) {
	for graph, want := range map[string]connector.UpstreamTaps{
		"group -> step -> out":         {Continues: true},
		"group -> sort -> out":         {Restarts: true, Streams: true},
		"jobs -> step -> out":          {Continues: true, IsPushed: true, Fleeting: true},
		"put -> out":                   {Continues: true, IsPushed: true, Fleeting: true},
		"follow -> out":                {Restarts: true, Streams: true},
		"tail -> out":                  {Restarts: true, Streams: true, Fleeting: true},
		"stdin -> out":                 {},
		"group, file -> out":           {Continues: true, Restarts: true},
		"group -> upsert; file -> out": {Restarts: true},
	} {
		if got := planOfGraph(t, graph).SinkConfig("out").Feed; got != want {
			t.Errorf("%s: %+v, want %+v", graph, got, want)
		}
	}
}

func TestKafkaKeepsOpenWindows(t *testing.T) {
	const (
		window = "{aggregate: {window: {size: 1m, time: .time}, into: {n: count}}}"
		file   = "{file: out.jsonl}"
		upsert = "{sqlite: {file: o.db, table: t, columns: {at: json:window_start, n: json:n}, upsert: [at]}}"
	)
	for _, c := range []struct {
		name, keys, work, sink string
		want                   bool
	}{
		{"a window", "", window, file, true},
		{"windows: close", ", windows: close", window, file, false},
		{"a later run replaces the row", "", window, upsert, false},
		{"windows: keep", ", windows: keep", window, upsert, true},
		{"no window", "", "{aggregate: {into: {n: count}}}", file, false},
	} {
		f := mustParse(t, "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {kafka: {brokers: [b], topic: a, until: end"+c.keys+"}}}\n"+
			"  work: "+c.work+"\n  out: {sink: "+c.sink+"}\n")
		p := New(f, RunMode{DataDir: true})
		if got := p.rerunBehavior("work") == RerunKeepsWindows && p.SuspendsAtEnd("work"); got != c.want {
			t.Errorf("%s: keeps its windows: %t, want %t", c.name, got, c.want)
		}
		if p.ReadsTopicsOnce() || New(f, RunMode{}).ReadsTopicsOnce() != c.want {
			t.Errorf("%s: only a run without a data directory may close the kept windows", c.name)
		}
	}
}

func TestCheckSchedule(t *testing.T) {
	for graph, wantRejected := range map[string]bool{
		"file -> sort -> out":         false,
		"file -> hourly -> upsert":    false,
		"file -> visits -> upsert":    true,
		"file -> sort -> out, upsert": true,
		"stdin -> step -> out":        false,
		"stdin -> hourly -> out":      true,
	} {
		f := mustParse(t, pipelineText(graph))
		f.Pipeline.Schedule.Cron = "@daily"
		if err := New(f, RunMode{}).CheckSchedule(); (err != nil) != wantRejected {
			t.Errorf("%s: %v", graph, err)
		}
	}
}

func TestAllPathsPassThrough(t *testing.T) {
	p := planOfGraph(t, "stdin -> step -> sum -> out; step -> each -> archive")
	for _, tt := range []struct {
		roles []string
		want  bool
	}{
		{nil, false},
		{[]string{"each"}, false},
		{[]string{"step"}, true},
		{[]string{"each", "out"}, true},
	} {
		if got := p.AllPathsPassThrough(tt.roles); got != tt.want {
			t.Errorf("%q: got %t, want %t", tt.roles, got, tt.want)
		}
	}
}
