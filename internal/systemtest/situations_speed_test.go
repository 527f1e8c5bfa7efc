package systemtest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
)

// The kind "tables" of TestSituations also checks that two optimizations change no result: skipping unread columns, and
// sending many records at a time to a quick function.

// runPrunedScenario reads a part of a table without its column pad, and the rest after an edit that needs that column.
func runPrunedScenario(t *testing.T, seed uint64, binary string) {
	const rows = 20000
	p, limit := newProjectDir(t, binary), 2000+rand.New(rand.NewPCG(seed, 2)).IntN(rows/2)
	table := parquet.NewEncoding([]connector.Column{{Name: "n", Type: "bigint"}, {Name: "pad", Type: "text"}}).NewRowBuffer()
	csvLines, want := []string{"n,pad\n"}, []string(nil)
	for n := range rows {
		row := fmt.Sprintf(`{"n":%d,"pad":"pad%[1]d"}`, n)
		p.must(table.Add([]byte(row), nil))
		if csvLines = append(csvLines, fmt.Sprintf("%d,pad%[1]d\n", n)); n < limit {
			row = fmt.Sprintf(`{"n":%d}`, n)
		}
		want = append(want, row)
	}
	file, err := table.Finish()
	p.must(err)
	p.must(os.WriteFile(p.path("in/a.parquet"), file, 0o600))
	p.must(os.WriteFile(p.path("in/a.csv"), []byte(strings.Join(csvLines, "")), 0o600))
	const pipeline = `pipeline: p
graph: in -> pick -> out
roles:
  in:   {tap: {file: %s}}
  pick: {jq: '%s'}
  out:  {sink: {file: out.jsonl}}
`
	tap := []string{"in/a.parquet", "in/a.csv, csv: {numbers: [n]}"}[seed&1]
	p.write("weir.yaml", fmt.Sprintf(pipeline, tap, "{n}"))
	mustSucceed(p, fmt.Sprint("run weir.yaml --data-dir data --limit ", limit))
	if state, _ := os.ReadFile(p.path("data/unfinished.json")); !strings.Contains(string(state), `"fields":["n"]`) {
		t.Fatalf("the run has skipped no column: %s", state)
	}
	p.write("weir.yaml", fmt.Sprintf(pipeline, tap, "{n, pad}"))
	mustSucceed(p, "run weir.yaml --data-dir data --resume")
	mustHaveWords(p, "out.jsonl", want)
}

// quickThenSlow has a function whose last three calls wait for each other. A node has only two processes for them.
const quickThenSlow = `import os, time

def f(doc):
    with open("calls", "a") as calls:
        calls.write(f"{doc['n']}\n")
    if doc["n"] >= %d:
        os.makedirs(f"slow/{doc['n']}")
        while len(os.listdir("slow")) < 3:
            time.sleep(0.01)
    return doc
`

// runQuickThenSlowScenario ends only if a node passes on the slow records that it took while calls were quick. That must
// repeat no call.
func runQuickThenSlowScenario(t *testing.T, seed uint64, binary string) {
	p, quickCalls := newProjectDir(t, binary), 3000+rand.New(rand.NewPCG(seed, 3)).IntN(1000)
	var calls, lines []string
	for n := range quickCalls + 3 {
		calls, lines = append(calls, fmt.Sprint(n)), append(lines, fmt.Sprintf(`{"n":%d}`, n))
	}
	p.must(os.WriteFile(p.path("in/a.jsonl"), joinTextLines(lines), 0o600))
	p.write("work.py", fmt.Sprintf(quickThenSlow, quickCalls))
	p.write("weir.yaml", fmt.Sprintf(`pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {file: in/a.jsonl}}
  work: {function: 'work.py:f', procs: 2, nodes: 3, deadline: 2h%s}
  out:  {sink: {file: out.jsonl}}
`, []string{"", ", output: merge"}[seed&1]))
	mustSucceed(p, "up --voters 1 weir.yaml --data-dir data --fail-on-dead")
	mustHaveWords(p, "out.jsonl", lines)
	mustHaveWords(p, "calls", calls)
}

// mustHaveWords fails unless a file has exactly the wanted words, in any order.
func mustHaveWords(p *projectDir, name string, want []string) {
	text, err := os.ReadFile(p.path(name))
	p.must(err)
	got, want := slices.Sorted(strings.FieldsSeq(string(text))), slices.Sorted(slices.Values(want))
	for i := range max(len(got), len(want)) {
		if i == len(got) || i == len(want) || got[i] != want[i] {
			p.t.Fatalf("%s has %d words, want %d; they differ first at %q, want %q",
				name, len(got), len(want), got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
		}
	}
}
