package systemtest

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/connector/parquet"
	"weir/internal/run/supervisor"
	"weir/internal/tier"
)

// The kind "tables" of TestSituations sends a random table from Parquet through a function to Parquet. A first run stops at
// a limit, a second is killed, and a third finishes. Some calls fail once. Every type and value must survive.

var situationPyarrow = flag.String("situation-pyarrow", "",
	"a Python with the packages of .ci/tables, with which TestSituations also tests records: table, and compares tables in other programs")

const (
	tableRows    = 400
	tableColumns = 14
)

// tableFunctions has the functions of each language. Row 300 hangs once, and rows 7 and 350 fail once.
var tableFunctions = map[string]string{
	"work.py": `import os, time

def is_first(name):
    return not os.path.exists(name) and not os.mkdir(name)

def one(doc):
    if doc["id"] in (7, 350) and is_first(f"failed-{doc['id']}"):
        raise OSError("planted")
    if doc["id"] == 300 and is_first("held"):
        time.sleep(3600)
    return {**doc, "twice": 2 * doc["id"]}

def many(docs):
    return list(map(one, docs))
`,
	"work.mjs": `import fs from "node:fs";

const isFirst = (name) => fs.mkdirSync(name, { recursive: true }) !== undefined;

export async function one(doc) {
  if ([7, 350].includes(doc.id) && isFirst("failed-" + doc.id)) throw new Error("planted");
  if (doc.id === 300 && isFirst("held")) await new Promise((resolve) => setTimeout(resolve, 3600_000));
  return { ...doc, twice: 2 * doc.id };
}

export const many = (docs) => Promise.all(docs.map(one));
`,
}

// A randomType is a column type in the form in which a sink stores it, with a generator of its values.
type randomType struct {
	Name         string        `json:"name,omitempty"`
	Kind         string        `json:"kind"`
	Fields       []*randomType `json:"fields,omitempty"`
	Precision    int           `json:"precision,omitempty"`
	Scale        int           `json:"scale,omitempty"`
	SecondDigits int           `json:"second_digits,omitempty"`
	Width        int           `json:"width,omitempty"`
}

type tableGenerator struct {
	*rand.Rand
	fitsPython bool // dates are within the years 1 to 9999, and times of day have no nanoseconds
	fitsPolars bool // decimals have at most 38 digits
}

func (g tableGenerator) pick(texts ...string) string { return texts[g.IntN(len(texts))] }

func (g tableGenerator) newType(name string, depth int) *randomType {
	t := &randomType{Name: name, Kind: g.pick(strings.Fields("boolean tinyint smallint integer bigint utinyint usmallint uinteger ubigint float16 " +
		"real double decimal decimal text blob uuid date time timestamp timestamptz int96 json null")...)}
	if depth < 3 && g.IntN(4) == 0 {
		t.Kind = g.pick("list", "struct", "map")
	}
	switch t.Kind {
	case "decimal":
		t.Precision = 1 + g.IntN([]int{18, 38, 76}[g.IntN(3)])
		if g.fitsPolars {
			t.Precision = min(t.Precision, 38)
		}
		t.Scale = g.IntN(t.Precision + 1)
	case "time", "timestamp", "timestamptz":
		if t.SecondDigits = []int{0, 3, 9}[g.IntN(3)]; g.fitsPython && t.Kind == "time" {
			t.SecondDigits %= 9
		}
	case "blob":
		t.Width = 3 * g.IntN(2)
	case "list":
		t.Fields = []*randomType{g.newType("", depth+1)}
	case "struct":
		t.Fields = []*randomType{g.newType("b", depth+1), g.newType("a é", depth+1)}
	case "map":
		t.Fields = []*randomType{{Name: "key", Kind: "text"}, g.newType("value", depth+1)}
	}
	return t
}

func (g tableGenerator) digits(n int) (text string) {
	for range n {
		text += strconv.Itoa(g.IntN(10))
	}
	return text
}

// value returns the JSON of a random value.
func (g tableGenerator) value(t *randomType) string {
	if t.Kind == "null" || g.IntN(6) == 0 {
		return "null"
	}
	var parts []string
	switch t.Kind {
	case "list":
		for range g.IntN(3) {
			parts = append(parts, g.value(t.Fields[0]))
		}
		return "[" + strings.Join(parts, ",") + "]"
	case "struct":
		for _, f := range t.Fields {
			parts = append(parts, strconv.Quote(f.Name)+":"+g.value(f))
		}
	case "map":
		for i := range g.IntN(3) {
			parts = append(parts, fmt.Sprintf(`"k%d":%s`, i, g.value(t.Fields[1])))
		}
	default:
		return g.scalar(t)
	}
	return "{" + strings.Join(parts, ",") + "}"
}

var integerBits = map[string]int{"tinyint": 8, "smallint": 16, "integer": 32, "bigint": 64}

func (g tableGenerator) scalar(t *randomType) string {
	bits := []uint64{0, math.MaxUint64, 1 << 63, 1<<63 - 1, g.Uint64(), g.Uint64()}[g.IntN(6)]
	special := g.pick(`"NaN"`, `"Infinity"`, `"-Infinity"`, "-0.0", "3.0")
	moment := time.Unix(g.Int64N(16e9)-8e9, g.Int64N(1e9)).UTC()
	fraction := map[int]string{0: ".000000", 3: ".000", 9: ".000000000"}[t.SecondDigits]
	switch t.Kind {
	case "boolean":
		return g.pick("true", "false")
	case "tinyint", "smallint", "integer", "bigint":
		return fmt.Sprint(int64(bits) >> (64 - integerBits[t.Kind]))
	case "utinyint", "usmallint", "uinteger", "ubigint":
		return fmt.Sprint(bits >> (64 - integerBits[t.Kind[1:]]))
	case "float16":
		return g.pick(special, fmt.Sprint(float64(g.IntN(2048))/64))
	case "real":
		return g.pick(special, fmt.Sprint(float64(float32(g.NormFloat64()))))
	case "double":
		return g.pick(special, fmt.Sprint(math.Ldexp(g.NormFloat64(), g.IntN(200)-100)))
	case "decimal":
		return fmt.Sprintf("%s%d%se-%d", g.pick("", "-"), 1+g.IntN(9), g.digits(t.Precision-1), t.Scale)
	case "text":
		return g.pick(`""`, `"NaN"`, `"2026-01-02"`, `"a\n\"\\\u0000\u2028 é😀"`, `"12"`)
	case "blob":
		return g.pick(fmt.Sprintf(`"\\x%02X\\x%02Xz"`, g.IntN(256), g.IntN(256)), `"\\x5Cx4"`)
	case "uuid":
		return fmt.Sprintf(`"%016x%016x"`, bits, g.Uint64())
	case "date":
		if g.fitsPython {
			return strconv.Quote(moment.Format(time.DateOnly))
		}
		return strconv.Quote(g.pick(moment.Format(time.DateOnly), "0044-03-15 (BC)", "12345-01-01"))
	case "time":
		return strconv.Quote(moment.Format(time.TimeOnly + fraction))
	case "json":
		return g.pick(`{"a":[1,"b"]}`, `"text"`, "0.1234567890123456789012")
	}
	return strconv.Quote(moment.Format(time.DateTime + fraction))
}

// newTable returns a Parquet file whose first column is id.
func (g tableGenerator) newTable(p *projectDir) []byte {
	root := &randomType{Kind: "struct", Fields: []*randomType{{Name: "id", Kind: "integer"}}}
	for i := range tableColumns {
		root.Fields = append(root.Fields, g.newType(fmt.Sprint("c", i), 0))
	}
	schema, err := json.Marshal(root)
	p.must(err)
	encoding := parquet.NewEncoding(nil)
	p.must(encoding.RestoreSchema(schema))
	rows := encoding.NewRowBuffer()
	for id := range tableRows {
		line := fmt.Sprintf(`{"id":%d`, id)
		for _, f := range root.Fields[1:] {
			line += fmt.Sprintf(",%q:%s", f.Name, g.value(f))
		}
		p.must(rows.Add([]byte(line+"}"), nil))
	}
	file, err := rows.Finish()
	p.must(err)
	return file
}

// newPipeline returns a pipeline file. The lowest bits of the seed choose the features, so that consecutive seeds cover them.
func (g tableGenerator) newPipeline(seed uint64) string {
	tap, work := "records: line", "function: '"+g.pick("work.py", "work.mjs")
	if seed&1 != 0 {
		tap = "records: block"
	}
	if seed&2 != 0 {
		work += ":many', batch: {lines: 16, wait: 5ms}"
	} else {
		work += ":one'"
	}
	if seed&4 != 0 {
		work += g.pick(", body: '{id}'", ", body: '{id, c1, c2}'", ", body: '{id: (.id + 0)}'")
	}
	work += g.pick("", "", ", remember: true", ", accept: .twice")
	return fmt.Sprintf(`pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {%s}, %s}
  work: {%s, output: merge, attempts: 10, backoff: 10ms, deadline: 2h, procs: 2}
  out:  {sink: {file: out.parquet}%s}
`, g.pick("file: in/a.parquet", "glob: 'in/*'", "glob: 'in/*.parquet'"), tap, work, g.pick("", ", order: source"))
}

// newDefaultPipeline returns a pipeline file with no key but the paths. Every other seed adds remember.
func (g tableGenerator) newDefaultPipeline(seed uint64) string {
	return fmt.Sprintf(`pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {%s}}
  work: {function: 'work.py:one'%s}
  out:  {sink: {file: out.parquet}}
`, g.pick("file: in/a.parquet", "glob: 'in/*.parquet'"), []string{"", ", remember: true"}[seed&1])
}

func runTableScenarios(t *testing.T, binary string, count uint64) {
	tier.Need(t, "python3", "node")
	for _, seed := range situationSeeds(t, count) {
		t.Run(fmt.Sprint(seed, ",tables"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			runTableScenario(t, seed, binary, tableGenerator.newPipeline)
		})
		t.Run(fmt.Sprint(seed, ",defaults"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			runTableScenario(t, seed, binary, tableGenerator.newDefaultPipeline)
		})
		t.Run(fmt.Sprint(seed, ",pruned"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			runPrunedScenario(t, seed, binary)
		})
		t.Run(fmt.Sprint(seed, ",quick then slow"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			runQuickThenSlowScenario(t, seed, binary)
		})
		if *situationPyarrow != "" {
			t.Run(fmt.Sprint(seed, ",slices"), func(t *testing.T) {
				parallelWithNodes(t, nodesPerSituation)
				runSliceScenario(t, seed, binary)
			})
		}
	}
}

func runTableScenario(t *testing.T, seed uint64, binary string, newPipeline func(tableGenerator, uint64) string) {
	g, p := tableGenerator{Rand: rand.New(rand.NewPCG(seed, 0))}, newProjectDir(t, binary)
	p.must(os.WriteFile(p.path("in/a.parquet"), g.newTable(p), 0o600))
	pipeline := newPipeline(g, seed)
	command := g.pick("run", "run", "run", "up --voters 1") + " weir.yaml --data-dir data --fail-on-dead"
	t.Logf("weir %s\n%s", command, pipeline)
	p.write("weir.yaml", pipeline)
	for name, source := range tableFunctions {
		p.write(name, source)
	}
	if *situationPyarrow != "" && seed&8 != 0 {
		runTableScript(p, "rewrite")
	}
	mustSucceed(p, command+" --limit 50")
	runKilledAndResumed(p, command)
	compareTables(p)
	if *situationPyarrow != "" {
		runTableScript(p, "compare")
	}
}

func mustSucceed(p *projectDir, args string) {
	if c := p.wait(p.start(args)); c.code != 0 {
		p.t.Fatalf("weir %s: exit code %d\n%s", args, c.code, c.output())
	}
}

// runKilledAndResumed kills a run once its function has made the directory "held", and finishes it with a second one.
func runKilledAndResumed(p *projectDir, command string) {
	killed := p.start(command)
	p.await(killed, func() error { _, err := os.Stat(p.path("held")); return err })
	if killed.hasExited() {
		p.t.Fatalf("the run has ended before the kill:\n%s", killed.output())
	}
	supervisor.KillDescendants(killed.cmd.Process.Pid)
	_ = killed.cmd.Process.Kill() // The process may have exited already.
	p.wait(killed)
	mustSucceed(p, command)
}

// readTable returns the columns of a file, and its rows in sorted order.
func readTable(p *projectDir, name string) (columns []*randomType, rows []string) {
	file, err := os.ReadFile(p.path(name))
	p.must(err)
	schema, err := parquet.NewReader(parquet.Input{File: bytes.NewReader(file), Size: int64(len(file))}).Schema()
	p.must(err)
	var root randomType
	p.must(json.Unmarshal(schema, &root))
	rig := &connectorRig{testCluster: &testCluster{t: p.t}}
	return root.Fields, slices.Sorted(strings.Lines(string(decodeParquetOutput(rig, file))))
}

func compareTables(p *projectDir) {
	wantColumns, want := readTable(p, "in/a.parquet")
	gotColumns, got := readTable(p, "out.parquet")
	wantSchema, _ := json.Marshal(append(wantColumns, &randomType{Name: "twice", Kind: "bigint"}))
	if gotSchema, _ := json.Marshal(gotColumns); !bytes.Equal(gotSchema, wantSchema) {
		p.t.Fatalf("the columns are\n%s\nwant\n%s", gotSchema, wantSchema)
	}
	if len(got) != tableRows {
		p.t.Fatalf("got %d rows, want %d", len(got), tableRows)
	}
	for i, row := range want {
		var id int
		_, err := fmt.Sscanf(row, `{"id":%d`, &id)
		p.must(err)
		if row = fmt.Sprintf("%s,\"twice\":%d}\n", strings.TrimSuffix(row, "}\n"), 2*id); got[i] != row {
			p.t.Fatalf("got the row\n%swant\n%s", got[i], row)
		}
	}
}

func runTableScript(p *projectDir, args ...string) {
	tier.Need(p.t, "duckdb")
	script, err := filepath.Abs("testdata/tables.py")
	p.must(err)
	cmd := exec.Command(*situationPyarrow, append([]string{script}, args...)...)
	cmd.Dir = p.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		p.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}
