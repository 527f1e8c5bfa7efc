package simmodel

import (
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/specfile"
)

// TestRemediesLeadToValidFiles applies each remedy that changes the nodes of a role, and checks that lint accepts the
// resulting pipeline file.
func TestRemediesLeadToValidFiles(t *testing.T) {
	const (
		stdin  = "tap: stdin"
		cat    = "sh: cat"
		stdout = "sink: stdout"
		table  = "table: t, columns: {id: json:id}, upsert: id"
	)
	for _, tc := range []struct {
		in, work, out string
		role          string
		remedy        func(*Pipeline, string) string
		want          string
		fixed         string // the role's settings after the remedy; empty if the file stays unchanged
	}{
		{stdin, cat, stdout, "work", (*Pipeline).redundancyRemedy, "(nodes: 2)", cat + ", nodes: 2"},
		{stdin, cat, "sink: {file: out}", "out", (*Pipeline).redundancyRemedy, "(nodes: 2), with {node}", "sink: {file: 'out-{node}'}, nodes: 2"},
		{stdin, cat, "sink: {file: out}, order: source", "out", (*Pipeline).redundancyRemedy, durableDiskRemedy, ""},
		{stdin, cat, "sink: {sqlite: {file: db, " + table + "}}", "out", (*Pipeline).redundancyRemedy, durableDiskRemedy, ""},
		{stdin, cat, "sink: {postgres: {url: 'postgres://h/db', " + table + "}}", "out", (*Pipeline).redundancyRemedy, "stands by", ""},
		{stdin, cat + ", order: source", stdout, "work", (*Pipeline).redundancyRemedy, "stands by", ""},
		{stdin, cat, stdout, "in", (*Pipeline).redundancyRemedy, durableDiskRemedy, ""},
		{"tap: {glob: 'in/*'}", cat, stdout, "in", (*Pipeline).redundancyRemedy, "shared: true", "tap: {glob: 'in/*'}, nodes: 2, shared: true"},
		{"tap: {glob: 'in/*', watch: true}", "aggregate: {by: {k: .k}, window: {size: 1m, time: .t}}", stdout, "in", (*Pipeline).sharedInputRemedy, durableDiskRemedy, ""},
		{stdin, "dedupe: {key: .}", stdout, "work", (*Pipeline).replicationRemedy, "on two nodes with copies: 2", "dedupe: {key: .}, nodes: 2, copies: 2"},
		{stdin, "sh: sort, mode: whole", stdout, "work", (*Pipeline).replicationRemedy, "give it copies: 2", "sh: sort, mode: whole, copies: 2"},
	} {
		roles := map[string]string{"in": tc.in, "work": tc.work, "out": tc.out}
		parseAndLint := func() *specfile.File {
			text := "pipeline: p\ngraph: in -> work -> out\nroles:\n"
			for name, role := range roles {
				text += "  " + name + ": {" + role + "}\n"
			}
			f, err := specfile.Parse("/p/weir.yaml", []byte(text), nil)
			if err != nil {
				t.Fatal(err)
			}
			for _, problem := range plan.CheckFile((*pipefile.File)(f)) {
				if problem.Severity == plan.SeverityError {
					t.Errorf("%v: %v", roles, problem)
				}
			}
			return f
		}
		f := parseAndLint()
		if got := tc.remedy(&Pipeline{File: f, plan: PlanOf(f)}, tc.role); !strings.Contains(got, tc.want) {
			t.Errorf("%s:\n got %s\nwant %s", roles[tc.role], got, tc.want)
		}
		if tc.fixed != "" {
			roles[tc.role] = tc.fixed
			parseAndLint()
		}
	}
}
