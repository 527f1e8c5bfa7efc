package systemtest

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/servertest"
	"weir/internal/tier"
)

// typedRowsModule makes the random row for an ID, and compares a row that has been stored with it.
const typedRowsModule = `import random
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID

def make(n):
    r = random.Random(n)
    local = datetime(1900, 1, 1) + timedelta(microseconds=r.randrange(2 * 10**16))
    values = {
        "local": local, "instant": local.replace(tzinfo=timezone(timedelta(minutes=r.randrange(-700, 700)))),
        "day": date.fromordinal(r.randrange(1, 3 * 10**6)), "clock": local.time(), "uuid": UUID(int=r.getrandbits(128)),
        "took": timedelta(microseconds=r.randrange(-10**14, 10**14)), "price": Decimal(r.randrange(-10**20, 10**20)).scaleb(-r.randrange(9)),
        "score": r.choice([2.0, r.random(), float("nan"), float("-inf")]), "word": r.choice(["NaN", "2026-01-02", "9.50"]),
    }
    row = {name: None if n > 1 and r.random() < 0.2 else value for name, value in values.items()}
    return {"n": n, **row, "nested": [{"by_day": {values["day"]: values["price"]}, "by_id": {n: [values["took"]]}}]}

def same(a, b):
    if isinstance(a, dict) and isinstance(b, dict):
        return same(list(a), list(b)) and same(list(a.values()), list(b.values()))
    if isinstance(a, list) and isinstance(b, list):
        return len(a) == len(b) and all(map(same, a, b))
    return type(a) is type(b) and (a == b or a != a and b != b)

def check(row):
    want = make(row["n"])
    in_table = {name: value for name, value in want.items() if name != "nested"}
    for source, stored in {"tap": row, "file": row["file"], "table": row["table"]}.items():
        for name, value in (in_table if "line" in stored else want).items():
            assert same(stored[name], value), f"{source} has {stored[name]!r} in {name}, and not {value!r}"
    return "equal"
`

// TestTypedValuesSurviveStorage writes random rows to Parquet and to Postgres, and reads them again by a tap and by a lookup.
func TestTypedValuesSurviveStorage(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3", "psql")
	const rows = 200
	r, url := newConnectorRig(t, "unused"), servertest.Postgres(t).URL()
	r.writeFile("rows.py", typedRowsModule)
	var ids strings.Builder
	for n := range rows {
		fmt.Fprintln(&ids, n+1)
	}
	r.writeFile("ids.jsonl", ids.String())
	var columns []string
	for name := range strings.FieldsSeq("n local instant day clock uuid took price score word") {
		columns = append(columns, fmt.Sprintf("%s: 'json:%[1]s'", name))
	}
	run := func(graph, roles string) string {
		r.writeFile("p.yaml", "pipeline: p\ngraph: "+graph+"\nroles:\n"+roles)
		output, code := r.runWeir("run", "p.yaml")
		if code != 0 {
			t.Fatalf("%s: got exit code %d:\n%s", roles, code, output)
		}
		return output
	}
	// A new table would take its types from the first write, which may have a single row.
	create := exec.Command("psql", url, "-qc", `CREATE TABLE t (id bytea, line integer, n integer, local timestamp, instant timestamptz, day date,
		clock time, uuid uuid, took interval, price numeric, score float8, word text, PRIMARY KEY (id, line))`)
	if output, err := create.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	table := "postgres: {url: '" + url + "', table: t"
	run("in -> make -> file, table", `
  in:    {tap: {file: ids.jsonl}}
  make:  {function: 'rows.py:make'}
  file:  {sink: {file: rows.parquet}}
  table: {sink: {`+table+`, columns: {`+strings.Join(columns, ", ")+`}}}}
`)
	run("in -> keep -> file", `
  in:   {tap: {file: rows.parquet}}
  keep: {jq: 'del(.absent)'}
  file: {sink: {file: copy.parquet, types: infer}}
`)
	for _, tap := range []string{"{file: copy.parquet}", "{file: rows.parquet}, records: table", "{" + table + "}}"} {
		output := run("in -> file -> table -> check -> out", `
  in:    {tap: `+tap+`}
  file:  {lookup: {file: rows.parquet, key: .n, into: file}}
  table: {lookup: {`+table+`}, key: .n, into: table}}
  check: {function: 'rows.py:check'}
  out:   {sink: stdout}
`)
		if got := strings.Count(output, "equal"); got != rows {
			t.Errorf("the tap %s has given %d equal rows, want %d:\n%.1000s", tap, got, rows, output)
		}
	}
}
