package plan

import (
	"slices"
	"strings"
	"testing"

	"weir/internal/pipefile"
)

// rejoinRoles defines the roles that the graphs in this file may use.
var rejoinRoles = map[string]string{
	"in":     "tap: {file: in}",
	"blocks": "tap: {file: in}, records: block",
	"lines":  "tap: {file: in}, records: line",
	"topic":  "tap: {kafka: {brokers: h, topic: t, group: g}}",
	"dealer": "tap: {file: in}, send: split",
	"a":      "jq: .a",
	"b":      "jq: .b",
	"c":      "jq: .c",
	"kind":   "route: {x: .x}",
	"each":   "sh: cat",
	"frame":  "sh: cat, mode: frame",
	"fresh":  "dedupe: {key: .id}",
	"sum":    "aggregate: {by: {k: .k}, into: {n: count}}",
	"both":   "merge: text",
	"any":    "sink: {file: any}",
	"out":    "sink: {file: out}, order: source",
	"table":  "sink: {sqlite: {file: db, table: t, columns: {k: json:k}, upsert: [k]}}",
}

func rejoinPlan(t *testing.T, graph string) *Plan {
	t.Helper()
	text := "pipeline: p\ngraph: " + graph + "\nroles:\n"
	words := strings.FieldsFunc(graph, func(r rune) bool { return r < 'a' || r > 'z' })
	for name, role := range rejoinRoles {
		if slices.Contains(words, name) {
			text += "  " + name + ": {" + role + "}\n"
		}
	}
	f, err := pipefile.Parse("/p/weir.yaml", []byte(text), nil, Resolve)
	if err != nil {
		t.Fatalf("%s: %v", graph, err)
	}
	return New(f, RunMode{})
}

func TestRejoinsForceSingleLines(t *testing.T) {
	for _, tc := range []struct{ graph, lines, interleaves string }{
		{"in -> kind -> out; kind.x -> a -> out", "kind", "kind"},
		{"blocks -> kind -> table; kind.x -> table", "kind", "kind"},
		{"topic -> kind -> fresh -> any; kind.x -> a -> fresh", "kind", "kind"},
		{"in -> a, b -> out", "in", ""},
		{"in -> c -> a, b -> out", "c", ""},
		{"in -> c -> each -> a, b -> out", "c", ""},
		{"in -> each -> frame -> out; frame.x -> out", "in", ""},
		{"in -> fresh -> a, b -> out", "fresh", ""},
		{"in -> fresh -> out; fresh.duplicate -> a -> out", "", "fresh"},
		{"in -> sum -> a, b -> out", "sum-total", ""},
		{"in -> c -> a -> out; a.dead -> b -> out", "c", ""},

		// The remaining graphs can use blocks.
		{"in -> kind -> any; kind.x -> a -> any", "", ""},
		{"in -> kind -> out; kind.x -> table", "", ""},
		{"in -> a, b -> sum -> table", "", ""},
		{"dealer -> a, b -> out", "", ""},
		{"in -> each -> out; each.dead -> out; each.err -> out", "", ""},
		{"blocks -> a, b -> both -> out", "", ""},
	} {
		p := rejoinPlan(t, tc.graph)
		lines := slices.DeleteFunc(p.Roles(), func(name string) bool { return p.Summary(name).Emits != Lines })
		interleaves := slices.DeleteFunc(p.Roles(), func(name string) bool { return !p.interleavesPorts(name) })
		if got := strings.Join(lines, " "); got != tc.lines {
			t.Errorf("%s: lines are emitted by %q, want %q", tc.graph, got, tc.lines)
		}
		if got := strings.Join(interleaves, " "); got != tc.interleaves {
			t.Errorf("%s: ports are interleaved by %q, want %q", tc.graph, got, tc.interleaves)
		}
		for _, problem := range p.Lint() {
			if problem.Severity == SeverityError {
				t.Errorf("%s: %v", tc.graph, problem)
			}
		}
	}
}

// Release 0.4.0 used blocks for each of these graphs.
func TestOriginalFramingIsRetained(t *testing.T) {
	for _, tc := range []struct {
		graph, role string
		inFlight    bool
		want        string
	}{
		{"in -> kind -> out; kind.x -> out", "kind", true, Blocks},
		{"in -> kind -> out; kind.x -> out", "kind", false, Lines},
		{"in -> a, b -> out", "in", false, Blocks},
		{"lines -> a, b -> out", "lines", true, Lines},
	} {
		resumed := rejoinPlan(t, tc.graph).WithOriginalFraming(map[string]string{tc.role: Blocks}, tc.inFlight)
		logged, _ := resumed.Pipeline().Role(tc.role)
		if logged.Records != tc.want || resumed.Summary(tc.role).Emits != tc.want || tc.want == Blocks && resumed.interleavesPorts(tc.role) {
			t.Errorf("%s, in flight %v: role %s emits %s, want %s", tc.graph, tc.inFlight, tc.role, logged.Records, tc.want)
		}
	}
}
