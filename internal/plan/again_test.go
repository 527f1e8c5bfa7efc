package plan

import (
	"testing"

	"weir/internal/connector"
)

func planOf(t *testing.T, graph string) *Plan { return New(parse(t, textOf(graph)), Way{}) }

func TestLateLines(t *testing.T) {
	for graph, want := range map[string]Again{
		"file -> sort -> out":                              Apart,
		"stdin -> sort -> upsert":                          Apart,
		"file -> sort -> upsert":                           Added,
		"group -> sort -> upsert":                          Added,
		"file -> sort -> step -> upsert; step.dead -> out": Added,
		"file -> sort -> upsert, out":                      Refused,
		"file, stdin -> sort -> upsert":                    Refused,
		"file -> sort -> uniq -> upsert":                   Refused,
		"file -> uniq -> sort -> upsert":                   Refused,
	} {
		if got := planOf(t, graph).LateLines("sort"); got != want {
			t.Errorf("%s: %s, want %s", graph, got, want)
		}
	}
}

func TestUpsertCannotRenewSessions(t *testing.T) {
	for role, want := range map[string]Again{"hourly": Added, "visits": Refused} {
		if got := planOf(t, "file -> "+role+" -> upsert").LateLines(role + "-total"); got != want {
			t.Errorf("%s: %s, want %s", role, got, want)
		}
	}
}

func TestFeedOf(t *testing.T) {
	for graph, want := range map[string]connector.Feed{
		"group -> step -> out":         {Continues: true},
		"group -> sort -> out":         {Restarts: true},
		"group, file -> out":           {Continues: true, Restarts: true},
		"group -> upsert; file -> out": {Restarts: true},
	} {
		if got := planOf(t, graph).Sink("out").Feed; got != want {
			t.Errorf("%s: %+v, want %+v", graph, got, want)
		}
	}
}

func TestCheckSchedule(t *testing.T) {
	for graph, refused := range map[string]bool{
		"file -> sort -> out":         false,
		"file -> hourly -> upsert":    false,
		"file -> visits -> upsert":    true,
		"file -> sort -> out, upsert": true,
		"stdin -> step -> out":        false,
		"stdin -> hourly -> out":      true,
	} {
		f := parse(t, textOf(graph))
		f.Pipeline.Schedule.Cron = "@daily"
		if err := New(f, Way{}).CheckSchedule(); (err != nil) != refused {
			t.Errorf("%s: %v", graph, err)
		}
	}
}
