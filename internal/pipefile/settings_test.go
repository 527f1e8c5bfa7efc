package pipefile_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/specfile"
)

// fileWithRole parses a pipeline whose role a has the given keys.
func fileWithRole(t *testing.T, keys string) *specfile.File {
	t.Helper()
	graph := "in -> a -> out"
	if strings.HasPrefix(keys, "merge:") {
		graph = "in -> a; in -> b -> a -> out"
		keys += "}\n  b: {sh: cat"
	}
	text := fmt.Sprintf("pipeline: p\ngraph: %s\nroles:\n  in: {tap: stdin}\n  out: {sink: discard}\n  a: {%s}\n", graph, keys)
	f, err := specfile.Parse("/etc/f.yaml", []byte(text), map[string]string{})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// A program that is given on a node's command line must end up with the same role and the same hash as in the file.
func TestCommandAdoptsAllSettings(t *testing.T) {
	for _, keys := range []string{
		"mode: each", "mode: line, output: merge", `output: merge, under: "a: b\n\"é\" #", requires: [x, 'null', '1', 'y, z']`,
		"ok: [3, 4], attempts: 7, deadline: 1m30s, rate: 90/m", "mode: frame, order: source", "mode: whole, every: 1h",
		"backoff: 1s..10m", "mode: whole, every: 24h, zone: America/Port-au-Prince",
	} {
		f := fileWithRole(t, "exec: [./x, -n], "+keys)
		got, err := adopt((*specfile.File)(pipefile.FromCommand("", "a", []string{"./x", "-n"}, 0)), f.Pipeline, "a")
		if err != nil {
			t.Fatalf("%s: %v", keys, err)
		}
		r, want := got.Roles["a"], f.Roles["a"]
		r.Exec, r.Nodes, r.AnyRecords = want.Exec, want.Nodes, want.AnyRecords
		if !reflect.DeepEqual(r, want) || fileOf(got).ProgramHash("a") != fileOf(f).ProgramHash("a") {
			t.Errorf("%s: got %+v with hash %s, want %+v with %s", keys, r, fileOf(got).ProgramHash("a"), want, fileOf(f).ProgramHash("a"))
		}
	}
}

func TestFileAdoptsOnlyCompatibleSettings(t *testing.T) {
	for _, c := range []struct{ local, cluster, wantErr string }{
		{"sh: cat, attempts: 2, output: replace", "sh: cat, rate: 5/s", ""},
		{"merge: object, conflict: fail", `merge: text, sep: "\t", wait: any, timeout: 5s`, ""},
		{"sh: cat", "sh: cat, mode: line", "a different mode"},
		{"sh: cat, output: merge", "sh: cat", "a different output"},
		{"sh: cat, output: merge", "sh: cat, output: merge, under: x", "a different under"},
		{"sh: cat, ok: [1]", "sh: cat", "a different ok"},
		{"sh: cat", "merge: text", "a different kind of role"},
		{"jq: .a", `jq: "\"é\\t\\(.b)\" # c\n| .", raw: true, deadline: 1s`, ""},
		{"jq: .a", `parse: {fields: [b, a, 'null'], sep: "\t", numbers: [b]}`, ""},
		{"jq: .a", "jq: .a, records: line", ""},
		{"aggregate: {by: {b: .b, a: .a}}", "aggregate: {by: {b: .b, a: .a}}, deadline: 1s", ""},
		{"aggregate: {by: {b: .b, a: .a}}", "aggregate: {by: {a: .a, b: .b}}", "a different aggregate"},
		{"jq: .a", "aggregate: {by: {a: .a}}", "a different aggregate"},
		{"jq: .a", "sh: cat", "the cluster's pipeline has none"},
		{"sh: cat", "jq: .a", "is the built-in step jq"},
		{"jq: .a", "jq: '${WEIR_TEST_UNSET}'", "the variable WEIR_TEST_UNSET is not set"},
	} {
		cluster := fileWithRole(t, c.cluster)
		got, err := adopt(fileWithRole(t, c.local), cluster.Pipeline, "a")
		if err == nil { // A node uses the cluster's framing, regardless of why that was chosen.
			r := got.Roles["a"]
			r.AnyRecords = cluster.Roles["a"].AnyRecords
			got.Roles["a"] = r
		}
		if c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr)) ||
			c.wantErr == "" && (err != nil || !reflect.DeepEqual(got.Roles["a"], cluster.Roles["a"]) || fileOf(got).ProgramHash("a") != fileOf(cluster).ProgramHash("a")) {
			t.Errorf("%+v: %+v, %v", c, got, err)
		}
	}
}

// The later line must win, so a sink with upsert requires an order even if the cluster's pipeline has none. The sink's
// node then rejects the role.
func TestUpsertKeepsItsOrder(t *testing.T) {
	parse := func(sink string) *specfile.File {
		f, err := specfile.Parse("f.yaml", []byte("pipeline: p\ngraph: a -> b\nroles:\n  a: {tap: stdin}\n  b: {sink: "+sink+"}\n"), nil)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	const table = "{sqlite: {file: d.db, table: t, columns: {id: 'json:id'}, upsert: [id]}}"
	for _, cluster := range []string{"discard", table + ", attempts: 5"} {
		if got, err := adopt(parse(table), parse(cluster).Pipeline, "b"); err != nil || !got.Roles["b"].Order {
			t.Errorf("with %s in the cluster: %+v, %v", cluster, got, err)
		}
	}
}

func TestAdoptWithMissingOrUnknownSettings(t *testing.T) {
	local, p := fileWithRole(t, "sh: cat, output: merge"), fileWithRole(t, "sh: cat, mode: line").Pipeline
	p.Roles[0].Settings = nil
	if got, err := adopt(local, p, "a"); got != local {
		t.Errorf("a file does not decide where the cluster has no settings: %v", err)
	}
	if got, err := adopt((*specfile.File)(pipefile.FromCommand("", "a", []string{"cat"}, 0)), p, "a"); err != nil || got.Roles["a"].Mode != "line" {
		t.Errorf("the mode is not adopted: %v", err)
	}
	for _, key := range []string{"later", "exec"} {
		p.Roles[0].Settings = map[string]string{key: "[x]"}
		if _, err := adopt(local, p, "a"); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("setting %s: %v", key, err)
		}
	}
}

func TestPipelineHasNoSecret(t *testing.T) {
	t.Setenv("KEY", "hush")
	for _, keys := range []string{"sh: echo hush", "exec: [x, '${KEY}']", "http: {url: 'http://h/hush', header: {A: '${KEY}'}}", "sh: x, requires: ['${KEY}']"} {
		if text, _ := json.Marshal(fileWithRole(t, keys).Pipeline); strings.Contains(string(text), "hush") {
			t.Errorf("%s: %s", keys, text)
		}
	}
}

// A string with a variable is validated if the variable has a value, and not otherwise. Its hash does not depend on the
// value.
func TestVariablesAreValidatedOnlyWhenSet(t *testing.T) {
	for _, c := range []struct{ tap, sink, good, bad string }{
		{"{http: '127.0.0.1:${v}'}", "discard", "8080", "x"},
		{"{http: {listen: '${v}', path: /in}}", "discard", ":8080", "8080"},
		{"{glob: 'a[${v}'}", "discard", "b]", "b"},
		{"stdin", "{directory: d, name: '{${v}}'}", "id", "di"},
		{"stdin", "{directory: d, name: '${v}'}", "{id}", "../x"},
	} {
		text := []byte(fmt.Sprintf("pipeline: p\ngraph: a -> b\nroles:\n  a: {tap: %s}\n  b: {sink: %s}\n", c.tap, c.sink))
		set, err := specfile.Parse("f.yaml", text, map[string]string{"v": c.good})
		unset, errUnset := specfile.Parse("f.yaml", text, nil)
		if err != nil || errUnset != nil {
			t.Fatalf("%+v: %v; without a value: %v", c, err, errUnset)
		}
		if unset.Unset() == nil || fileOf(set).ProgramHash("a")+fileOf(set).ProgramHash("b") != fileOf(unset).ProgramHash("a")+fileOf(unset).ProgramHash("b") {
			t.Errorf("%+v: the variable is not missed, or changes the hash", c)
		}
		if _, err := specfile.Parse("f.yaml", text, map[string]string{"v": c.bad}); err == nil || !strings.Contains(err.Error(), c.bad) && !strings.Contains(err.Error(), "bracket") {
			t.Errorf("%+v: with a wrong value: %v", c, err)
		}
	}
}
