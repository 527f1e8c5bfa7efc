package pipefile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"weir/internal/expr/jq"
	"weir/internal/specfile"
	"weir/internal/step"
	"weir/topology"
)

// TestStepErrors parses steps that are placed between a tap called in and a sink called out.
func TestStepErrors(t *testing.T) {
	runGoldenCases(t, "steps.txt", func(input string) string {
		f, err := specfile.Parse("f.yaml", []byte(input+"  in: {tap: stdin}\n  out: {sink: stdout}\npipeline: p\n"), nil)
		if err == nil {
			err = f.Unset()
		}
		if err == nil {
			return "no error"
		}
		return err.Error()
	})
}

// sampleRoles defines the roles that the graphs in these tests may use.
var sampleRoles = map[string]string{
	"in": "tap: stdin", "file": "tap: {file: in}", "follow": "tap: {file: in, follow: true}", "program": "tap: {sh: x}",
	"blocks": "tap: {file: in}, records: block", "live": "tap: {file: in, follow: true}, records: block",
	"work": "sh: cat", "more": "sh: cat", "paced": "sh: cat, rate: 9/h", "stays": "sh: cat, mode: line", "sort": "sh: sort, mode: whole",
	"adds": "sh: cat, output: merge", "merge": "merge: text",
	"jq": "jq: .", "parse": "parse: logfmt", "slow": "jq: ., rate: 9/h", "count": "aggregate: {by: {a: .a}, into: {n: count}}",
	"out": "sink: stdout", "table": "sink: {sqlite: {file: x, table: x}}", "post": "sink: {http: 'http://x'}",
	"dir": "sink: {directory: x, name: '{id}'}", "ordered": "sink: stdout, order: source",
}

// fileFromGraph parses a pipeline with the given graph and additional top-level keys.
func fileFromGraph(t *testing.T, graph, extraKeys string) *specfile.File {
	t.Helper()
	g, err := topology.Parse(graph)
	if err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprintf("pipeline: p\ngraph: %s\n%s\nroles:\n", graph, extraKeys)
	for _, name := range g.Roles() {
		text += fmt.Sprintf("  %s: {%s}\n", name, sampleRoles[name])
	}
	f, err := specfile.Parse("f.yaml", []byte(text), nil)
	if err != nil {
		t.Fatalf("%s: %v", graph, err)
	}
	return f
}

func TestDefaultFraming(t *testing.T) {
	const keyed = "edges: {in -> jq: {by: key, key: line}}"
	for _, c := range []struct{ graph, more, want string }{ // In want, # marks a role whose records carry line numbers.
		{"in -> work, more -> out", "", "in:block"},
		{"in -> work, paced -> out", "", "in:line"},
		{"file -> out, table, ordered", "", "file:block#"},
		{"file -> out, ordered", "", "file:block"},
		{"file -> out, post", "", "file:line"},
		{"file -> out, dir", "", "file:line"},
		{"file -> out, table", "edges: {file -> out: {lossy: newest}}", "file:line"},
		{"program -> out", "", "program:line"},
		{"program -> jq -> out", "", "program:block# jq:block"},
		{"follow -> jq -> out", "", "follow:block# jq:block"},
		{"live -> work -> out", "", "live:block"},
		{"in -> parse -> jq -> post", "", "in:block# parse:block# jq:line"},
		{"in -> jq -> stays -> out", "", "in:block# jq:line"},
		{"in -> jq -> slow -> out", "", "in:block# jq:line# slow:block"},
		{"in -> jq -> out; jq.dead -> post", "", "in:block# jq:block"},
		{"in -> jq -> adds -> out", "", "in:line# jq:line"},
		{"in -> jq, parse -> merge -> out", "", "in:line# jq:line parse:line"},
		{"blocks -> jq, parse -> merge -> out", "", "blocks:block# jq:block parse:block"},
		{"in -> parse, work -> jq -> out", "", "in:block parse:block# jq:block"},
		{"in -> jq -> out", keyed, "in:block jq:block"},
		{"in -> jq -> ordered", keyed, "in:line# jq:line"},
		{"in -> count -> post", "", "in:block# count-total:line"},
		{"in -> count -> out", "", "in:block# count-total:block"},
		{"in -> sort -> post", "", "in:block sort:block"},
	} {
		f := fileFromGraph(t, c.graph, c.more)
		var got []string
		for _, name := range f.Pipeline.Graph.Roles() {
			if r, _ := f.Pipeline.Role(name); r.Records != "" {
				got = append(got, name+":"+r.Records+map[bool]string{true: "#"}[f.Numbers(name)])
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s %s: got %s, want %s", c.graph, c.more, got, c.want)
		}
	}
}

func TestAggregateIsTwoRoles(t *testing.T) {
	const text = `pipeline: p
graph: in -> a -> out; a.dead -> bad
edges: {a -> out: {by: key, key: json:k}}
roles:
  in: {tap: stdin}
  a: {aggregate: {%sinto: {z: count, y: sum(.y)}}, nodes: 3, every: 1m, deadline: 1s, needs: [big]}
  out: {sink: stdout}
  bad: {sink: discard}
`
	for by, nodes := range map[string]int{`by: {k: ".k"}, `: 3, "": 1} {
		f, err := specfile.Parse("f.yaml", fmt.Appendf(nil, text, by), nil)
		if err != nil {
			t.Fatal(err)
		}
		total, _ := f.Pipeline.Role(fileOf(f).TotalOf("a"))
		aggregate := "{" + by + `into: {z: count, y: "sum(.y)"}}`
		if got, want := fmt.Sprint(total.Kind, total.Nodes, total.Needs, total.Settings),
			fmt.Sprint(topology.KindWhole, nodes, []string{"big"}, map[string]string{"aggregate": aggregate, "every": "1m"}); got != want {
			t.Errorf("the total is %s, want %s", got, want)
		}
		if err := f.Resolve(); err != nil { // A second Resolve must change nothing.
			t.Fatal(err)
		}
		_, keyed := f.Pipeline.Key(topology.Edge{From: "a", To: "a-total"})
		_, moved := f.Pipeline.Key(topology.Edge{From: "a-total", To: "out"})
		if got := f.Pipeline.Graph.String(); got != "in -> a -> a-total -> out\na.dead -> bad" || keyed != (nodes > 1) || !moved {
			t.Errorf("it runs as %s with the keys %v", got, f.Pipeline.Keys)
		}
		if g, keys := planOf(f).DeclaredGraph(); g.String() != "in -> a -> out\na.dead -> bad" || len(keys) != 1 || keys[0].From != "a" {
			t.Errorf("it is written as %s with the keys %v", g, keys)
		}
	}
}

// The first matching route wins, so a different order of routes is a different role. A node that adopts the routes from
// the cluster must preserve their order.
func TestRouteOrderIsSignificant(t *testing.T) {
	parse := func(routes string) *specfile.File {
		text := "pipeline: p\ngraph: in -> r -> out; r.a, r.b -> out\nroles: {in: {tap: stdin}, out: {sink: stdout}, r: {route: {" + routes + "}}}\n"
		f, err := specfile.Parse("f.yaml", []byte(text), nil)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	local, cluster := parse("a: .x, b: .y"), parse("b: .y, a: .x")
	got, err := adopt(local, cluster.Pipeline, "r")
	if err != nil {
		t.Fatal(err)
	}
	if routes := got.Roles["r"].Step.Routes; !slices.Equal(routes, []step.Route{{Port: "b", Filter: ".y"}, {Port: "a", Filter: ".x"}}) {
		t.Errorf("the node has the routes %v", routes)
	}
	if fileOf(local).ProgramHash("r") == fileOf(cluster).ProgramHash("r") || fileOf(got).ProgramHash("r") != fileOf(cluster).ProgramHash("r") {
		t.Errorf("the hashes are %s, then %s; the cluster's is %s", fileOf(local).ProgramHash("r"), fileOf(got).ProgramHash("r"), fileOf(cluster).ProgramHash("r"))
	}
}

func TestVariablesInFiltersAreData(t *testing.T) {
	for _, c := range []struct{ filter, value, want string }{
		{`.n >= ${v}`, "500", "true"},
		{`1 -${v}`, "-1.5", "2.5"},
		{`${v}`, "null", "null"},
		{`${v}`, "007", `"007"`},
		{`${v}`, ".n", `".n"`},
		{`.${v}`, "n", "503"},
		{`"${v}"`, "500", `"500"`},
		{`"a${v}b"`, `" + .c + "\(.n)`, `"a\" + .c + \"\\(.n)b"`},
		{`"\"\((${v}) | length)${v}"`, `a"b`, `"\"3a\"b"`},
		{"# \" ${v}\n${v}", "\n1,", `"\n1,"`},
		{`"$${v}" + ${v}`, "x", `"${v}x"`},
		{`"\${v}"`, "(.n)", "refused"},
	} {
		text := fmt.Sprintf("pipeline: p\ngraph: in -> a -> out\nroles: {in: {tap: stdin}, out: {sink: stdout}, a: {jq: %q}}\n", c.filter)
		f, err := specfile.Parse("f.yaml", []byte(text), map[string]string{"v": c.value})
		got := "refused"
		if err == nil {
			got = runFilter(t, f.Roles["a"].Step.JQ, `{"n":503,"c":"PT"}`)
		}
		if got != c.want {
			t.Errorf("%s with %q gives %s (%v), want %s", c.filter, c.value, got, err, c.want)
		}
	}
}

// runFilter returns the output of a jq filter for one line.
func runFilter(t *testing.T, filter, line string) string {
	t.Helper()
	p, err := jq.Compile(filter)
	if err != nil {
		t.Fatal(err)
	}
	m := p.NewMachine(1 << 10)
	if err := m.Load([]byte(line)); err != nil {
		t.Fatal(err)
	}
	values, err := m.Run(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	var text []byte
	for _, v := range values {
		text = v.AppendJSON(text)
	}
	return string(text)
}
