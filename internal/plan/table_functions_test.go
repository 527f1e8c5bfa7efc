package plan

import (
	"fmt"
	"strings"
	"testing"
)

func TestSettingsThatSlicesExcludeAreRejected(t *testing.T) {
	const python = "function: 'f.py:f'"
	for _, c := range []struct{ records, work, want string }{
		{"table", python + ", output: merge, under: a, body: .text, threads: 4", ""},
		{"table", python + ", batch: {lines: 8}, body: '{text, n: .ms}'", ""},
		{"table", python + ", input: pandas, output: merge, body: '{text}'", ""},
		{"block", python + ", input: polars", "input: polars, which needs many rows at a time: add batch"},
		{"block", python + ", input: numpy, batch: {lines: 8}, remember: true", ""},
		{"table", "function: f.mjs", "JavaScript function: use Python"},
		{"table", python + ", input: json", "input: json: set records: block"},
		{"table", python + ", remember: true", "remember: set records: block"},
		{"table", python + ", idempotent: false", "idempotent: false: set records: line"},
		{"table", python + ", accept: .ok", "accept: raise"},
		{"table", python + ", rate: 5/s", "rate: set records: line"},
		{"table", python + ", requires: [id]", "requires: list"},
		{"table", python + ", body: '{n: (.ms + 1)}'", "does more than pick columns"},
		{"table", python + ", input: arrow, body: .text", "does more than pick columns"},
		{"table", python + ", input: arrow, batch: {lines: 8}, rate: 5/s", ""},
		{"table", python + ", input: arrow, threads: 2", "set procs"},
		{"table", python + ", input: arrow, output: merge, under: a", "column of structs"},
	} {
		f := mustParse(t, fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {file: a.parquet}, records: %s}\n"+
			"  work: {%s}\n  out: {sink: {file: b.parquet}}\n", c.records, c.work))
		_, got, isRejected := strings.Cut(fmt.Sprint(New(f, RunMode{}).Lint()), "role work")
		if isRejected != (c.want != "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.work, got, c.want)
		}
	}
}
