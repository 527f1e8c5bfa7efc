package systemtest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
)

// With -situation-pyarrow, the kind "tables" also runs with records: table. The seed chooses one of the four forms in which a
// function can get its rows, and the program that writes the input.

// sliceFunctions pass the entire input through, and add a column. Row 300 hangs once, and rows 7 and 350 fail once.
const sliceFunctions = `import os, time
import pyarrow as pa

def is_first(name):
    return not os.path.exists(name) and not os.mkdir(name)

def twice(ids):
    for number in ids:
        if number in (7, 350) and is_first(f"failed-{number}"):
            raise OSError("planted")
        if number == 300 and is_first("held"):
            time.sleep(3600)
    return [2 * number for number in ids]

def one(row):
    return {**row, "twice": twice([row["id"]])[0]}

def many(rows):
    return list(map(one, rows))

async def later(row):
    return one(row)

def arrow(table):
    return table.append_column("twice", pa.array(twice(table["id"].to_pylist())))

def pandas(frame):
    return frame.assign(twice=twice(frame["id"].tolist()))

def polars(frame):
    import polars as pl
    return frame.with_columns(twice=pl.Series(twice(frame["id"].to_list())))
`

var (
	sliceForms = []string{"rows", "arrow", "pandas", "polars"}
	// sliceWriters are the actions of testdata/tables.py that replace the input. "" keeps the one that weir has written.
	sliceWriters = []string{"", "rewrite", "pandas", "polars", "duckdb", "datasets"}
)

func (g tableGenerator) newSlicePipeline(form string) string {
	work := fmt.Sprintf("function: 'work.py:%s', input: %[1]s", form)
	if form == "rows" {
		work = "function: " + g.pick("'work.py:one'", "'work.py:one', threads: 3", "'work.py:many', batch: {lines: 16}", "'work.py:later'")
	}
	return fmt.Sprintf(`pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {%s}, records: table, rows: %s}
  work: {%s%s, output: merge, interpreter: [%q], deadline: 2h, procs: 1, nodes: 2}
  out:  {sink: {file: out.parquet}%s}
`, g.pick("file: in/a.parquet", "glob: 'in/*'"), g.pick("37", "100"), work, g.pick("", "", "", ", body: '{id}'"), *situationPyarrow,
		g.pick("", ", order: source"))
}

func runSliceScenario(t *testing.T, seed uint64, binary string) {
	form, p := sliceForms[seed%uint64(len(sliceForms))], newProjectDir(t, binary)
	g := tableGenerator{Rand: rand.New(rand.NewPCG(seed, 1)), fitsPython: true, fitsPolars: form == "polars"}
	writer := sliceWriters[seed/uint64(len(sliceForms))%uint64(len(sliceWriters))]
	p.must(os.WriteFile(p.path("in/a.parquet"), g.newTable(p), 0o600))
	if writer != "" {
		runTableScript(p, writer, fmt.Sprint(seed), form)
	}
	pipeline, command := g.newSlicePipeline(form), g.pick("run", "up --voters 1")+" weir.yaml --data-dir data --fail-on-dead"
	t.Logf("written by %q: weir %s\n%s", writer, command, pipeline)
	p.write("weir.yaml", pipeline)
	p.write("work.py", sliceFunctions)
	runKilledAndResumed(p, command)
	compareTables(p)
	runTableScript(p, "compare")
	runTableScript(p, "compare-frames")
}
