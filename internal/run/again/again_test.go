package again

import (
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/node/spec"
)

// parse returns a pipeline whose roles are what their names say.
func parse(t *testing.T, graph string) *spec.File {
	t.Helper()
	text := "pipeline: p\ngraph: " + graph + "\nroles:\n"
	for name, role := range map[string]string{
		"file":   "tap: {file: in}",
		"stdin":  "tap: stdin",
		"group":  "tap: {kafka: {brokers: h, topic: t, group: g, until: end}}",
		"sort":   "sh: sort, mode: whole",
		"uniq":   "sh: uniq, mode: whole",
		"visits": "aggregate: {by: {k: .k}, window: {gap: 1m, time: .t}}",
		"hourly": "aggregate: {by: {k: .k}, window: {size: 1h, time: .t}}",
		"step":   "jq: .a",
		"out":    "sink: {file: out}",
		"upsert": "sink: {sqlite: {file: db, table: t, columns: {k: json:k}, upsert: [k]}}",
	} {
		if strings.Contains(graph, name) {
			text += "  " + name + ": {" + role + "}\n"
		}
	}
	f, err := spec.Parse("weir.yaml", []byte(text), nil)
	if err != nil {
		t.Fatalf("%s: %v", graph, err)
	}
	return f
}

func TestLateOf(t *testing.T) {
	for graph, want := range map[string]Late{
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
		if got := LateOf(parse(t, graph), "sort"); got != want {
			t.Errorf("%s: %s, want %s", graph, got, want)
		}
	}
}

func TestUpsertCannotRenewSessions(t *testing.T) {
	for role, want := range map[string]Late{"hourly": Added, "visits": Refused} {
		if got := LateOf(parse(t, "file -> "+role+" -> upsert"), role+"-total"); got != want {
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
		if got := FeedOf(parse(t, graph), "out", false); got != want {
			t.Errorf("%s: %+v, want %+v", graph, got, want)
		}
	}
}
