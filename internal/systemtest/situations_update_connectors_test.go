package systemtest

import (
	"database/sql"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/servertest"
	"weir/internal/specfile"
	"weir/internal/tier"
)

// This file generates the second half of the kind "updates": small pipelines, in which every tap and every sink runs with a
// data directory, without one, and on a schedule. situations_update_reruns_test.go plays them.

// A rerunMode is a way to run a pipeline repeatedly.
type rerunMode string

const (
	withDataDir    rerunMode = "data directory"
	withoutDataDir rerunMode = "no data directory"
	onSchedule     rerunMode = "schedule"
)

var rerunModes = []rerunMode{withDataDir, withoutDataDir, onSchedule}

// A rerunCase is the pipeline in -> work -> [sum] -> out, and the way to run it.
type rerunCase struct {
	tap      *promiseTap
	sink     *rerunSink
	mode     rerunMode
	hasTotal bool
}

type rerunSink struct {
	promiseSink
	behavior connector.UpdateBehavior
}

const (
	wholeFilesCase = "glob of files"
	ownFilesCase   = "directory of files"
	appendingCase  = "file append"
)

// rerunFileSinks has each form of the file sink. They all write into the directory "parts".
var rerunFileSinks = map[string]string{
	"file":           "{file: parts/all.jsonl}",
	appendingCase:    "{file: parts/all.jsonl, append: true}",
	"file csv":       "{file: parts/all.csv, csv: true}",
	"file parquet":   "{file: parts/all.parquet}",
	"file numbered":  "{file: 'parts/{n}.jsonl', rotate: {size: 1KiB}}",
	"file by field":  "{file: 'parts/{json:n}.jsonl'}",
	"file per input": "{file: 'parts/{input}.jsonl'}",
	ownFilesCase:     "{directory: parts}",
}

// rerunConnectorCases returns the cases of the kind "promises", which has one for each registered kind, and those that differ
// from them only in a second run.
func (s *promiseScenario) rerunConnectorCases(t *testing.T) (map[string]tapCase, map[string]sinkCase) {
	taps, sinks := s.connectorCases(t)
	maps.Copy(taps, map[string]tapCase{
		"file followed to end": singleFileTap("{tap: {file: in.txt, follow: true, until: end}}"),
		"kafka to end":         kafkaTapWith("kfake", "until: end"),
		"kafka group to end":   tapVariants["kafka group"],
		"postgres table":       tapVariants["postgres table"],
		"postgres snapshot":    postgresTap("table: lines, cursor: none"),
	})
	sinks["postgres upsert"], sinks["upsert of fields"] = sinkVariants["postgres upsert"], fieldUpsertSink
	for name, sink := range map[string]string{"s3 collected": "{s3: 's3://bucket/out/{n}.jsonl.gz'}", "s3 per input": "{s3: 's3://bucket/out/{input}.gz'}"} {
		sinks[name] = func(r *connectorRig) (string, func() []storedLine) { return s3SinkWith(r, sink) }
	}
	for name, sink := range rerunFileSinks {
		sinks[name] = func(r *connectorRig) (string, func() []storedLine) {
			return sink, func() []storedLine { return r.readParts(false) }
		}
	}
	return taps, sinks
}

// fieldUpsertSink has no columns. Its table computes the line that each row stands for.
func fieldUpsertSink(r *connectorRig) (string, func() []storedLine) {
	db, err := sql.Open("sqlite", r.path("out.db"))
	r.must(err)
	defer db.Close()
	_, err = db.Exec(`CREATE TABLE IF NOT EXISTS lines (n PRIMARY KEY, pad, body AS (json_object('n', n, 'pad', pad)))`)
	r.must(err)
	_, read := sqliteSink(r)
	return "{sqlite: {file: out.db, table: lines, upsert: [n]}}", read
}

// keptCopyName matches the name under which weir keeps an old file.
var keptCopyName = regexp.MustCompile(`\.\d+$`)

// readParts returns, as JSON, the rows of either the present files in "parts", or the old ones that weir has kept there.
func (r *connectorRig) readParts(wantsCopies bool) (all []storedLine) {
	paths, err := filepath.Glob(r.path("parts/[^.]*"))
	r.must(err)
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if keptCopyName.MatchString(path) != wantsCopies || os.IsNotExist(err) { // A running weir may have renamed the file.
			continue
		}
		r.must(err)
		switch filepath.Ext(keptCopyName.ReplaceAllString(path, "")) {
		case ".csv":
			data = decodeCSVOutput(r, data)
		case ".parquet":
			data = decodeParquetOutput(r, data)
		}
		all = append(all, parseStoredLines(data)...)
	}
	return all
}

// file returns the pipeline file. The role "work" writes version into each row, so that an edit changes all results.
func (c rerunCase) file(tapYAML, sinkYAML string, version int) string {
	f := &fileBuilder{roles: []string{"in: " + tapYAML}, last: "in"}
	if c.tap.name == "generate" {
		f.appendRole("json", `parse: {regex: '0*(?P<n>\d+) ', numbers: [n]}`)
	}
	f.appendRole("work", "jq: '{n, pad: (%d + (.correction // 0))}'", version)
	if c.hasTotal {
		f.appendRole("sum", "aggregate: {by: {n: '.n %% 2'}, into: {pad: sum(.pad)}}")
	}
	f.appendRole("out", "sink: %s", sinkYAML)
	if c.mode == onSchedule { // Only weir trigger starts a run, except in one minute of a leap year.
		return f.yaml("p") + "schedule: '0 3 29 2 *'\n"
	}
	return f.yaml("p")
}

// whyImpossible returns why the case cannot exist, whatever lint says, or "".
func (c rerunCase) whyImpossible() string {
	switch {
	case c.mode == onSchedule && (c.tap.Endless || c.tap.Stdin):
		return "a schedule needs a tap that ends, and that a node can open again"
	case c.sink.Results && c.tap.Jobs == nil:
		return "only jobs have a result"
	case c.sink.name == ownFilesCase && (c.tap.name != wholeFilesCase || c.hasTotal):
		return "only whole files have names"
	case c.hasTotal && (c.tap.Endless || c.mode == onSchedule && c.tap.feedsAgain()):
		return "only input that ends, and that each run could read in full, has a total"
	}
	return ""
}

// lintError returns the first error that lint finds in the pipeline, or "".
func (c rerunCase) lintError() string {
	f, err := pipefile.Parse("weir.yaml", []byte(c.file(c.tap.yaml, c.sink.yaml, 1)), nil, plan.Resolve)
	if err != nil {
		return err.Error()
	}
	for _, problem := range plan.CheckFile(f) {
		if problem.Severity == plan.SeverityError {
			return problem.Text
		}
	}
	return ""
}

// loadRerunConnectors opens each connector case once, to get its YAML and its traits.
func loadRerunConnectors(t *testing.T, pool *serverPool) (taps []*promiseTap, sinks []*rerunSink) {
	tapCases, sinkCases := new(promiseScenario).rerunConnectorCases(t)
	for i, name := range weightedNames(tapCases) {
		r := newPooledRig(t, t.TempDir(), pool)
		yaml, _ := openConnector(r, "tap", uint64(i), tapCases[name])
		traits, _ := r.traits(yaml, "discard")
		taps = append(taps, &promiseTap{traits, name, yaml})
	}
	for i, name := range weightedNames(sinkCases) {
		r := newPooledRig(t, t.TempDir(), pool)
		yaml, _ := openConnector(r, "sink", uint64(i), sinkCases[name])
		f, err := specfile.Parse("weir.yaml", fmt.Appendf(nil, tapToSinkPipeline, "{tap: jobs}", yaml), nil)
		r.must(err)
		sink := f.Roles["out"].Sink
		sinks = append(sinks, &rerunSink{promiseSink{kinds.SinkTraits(sink), name, yaml}, kinds.SinkUpdate(sink)})
	}
	return taps, sinks
}

// generateRerunCases returns cases in which each tap and each sink has each mode, except a schedule that lint rejects
// for it. In a soak, each tap also meets each sink.
func generateRerunCases(t *testing.T, pool *serverPool) (cases []rerunCase) {
	const tapColumn, sinkColumn, modeColumn, totalColumn = 0, 1, 2, 3
	taps, sinks := loadRerunConnectors(t, pool)
	caseOf := func(row []int) rerunCase {
		return rerunCase{taps[row[tapColumn]], sinks[row[sinkColumn]], rerunModes[row[modeColumn]], row[totalColumn] == 1}
	}
	array := newCoveringArray(*situationSeed, []int{len(taps), len(sinks), len(rerunModes), 2},
		func(row []int) string { return caseOf(row).whyImpossible() },
		func(row []int) string { return caseOf(row).lintError() })
	cover := func(value dimensionValue, name string, canBeScheduled bool) {
		for i, mode := range rerunModes {
			pair := valuePair{value, {modeColumn, i}}
			if array.covered[pair] || mode == onSchedule && !canBeScheduled {
				continue
			}
			if reason := array.addRowWith(pair[:]...); reason != "" {
				t.Errorf("no case has the %s with %s: %s", name, mode, reason)
			}
		}
	}
	for i, tap := range taps {
		hasInputForEachRun := !tap.Endless && !tap.Stdin && tap.Spent == "" && !tap.IsSnapshot
		cover(dimensionValue{tapColumn, i}, "tap "+tap.name, hasInputForEachRun)
	}
	for i, sink := range sinks {
		cover(dimensionValue{sinkColumn, i}, "sink "+sink.name, !sink.Results && !sink.PerInput)
	}
	if tier.Running == tier.Soak {
		array.coverAllPairs()
	}
	for _, row := range array.rows {
		cases = append(cases, caseOf(row))
	}
	return cases
}

func runRerunScenarios(t *testing.T, binary string) {
	const shares = 6
	parallelUnlessMeasuring(t)
	pool := &serverPool{owner: t, servers: make(map[string]*servertest.Server)}
	cases := generateRerunCases(t, pool)
	for _, i := range tier.Share(t, shares, tier.Range(0, uint64(len(cases)))) {
		c := cases[i]
		t.Run(fmt.Sprintf("%d,%s,%s,%s,total=%t", i, c.tap.name, c.sink.name, c.mode, c.hasTotal), func(t *testing.T) {
			parallelWithNodes(t, 1)
			newRerunScenario(t, i, c, binary, pool).play()
		})
	}
}
