package systemtest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// The kind "promises" of TestSituations checks weir's promises for every pair of features. This file defines the
// features, and the pipeline for a combination of them:
//
//	in -> [documents] -> [step] -> work -> out    work is the role under test, and calls the witness
//	       documents -> out                       if the items are documents, the sink gets them too
//	in -> seen -> first; seen.duplicate -> later  a stateful branch, which shows whether state and positions agree
//	fault -> nowhere                              a tap without output, with which the operation "failure" fails the run
//
// The other files named situations_promise_* have the operations, the processes, the checks and more connector cases.

// A promiseRole is a kind of role under test.
type promiseRole struct {
	keys      string // of the role "work"; URL stands for the witness
	step      string // a step cannot call the witness, so it precedes "work"
	keyed     bool   // the edge to "work" has a key
	needsJSON bool   // any other item is a dead letter
	inProject bool   // the pipeline has promiseProject
}

const relayEach = "exec: [perl, relay.pl, 'URL/call', all]"

var promiseRoles = map[string]promiseRole{
	"each":      {keys: relayEach},
	"line":      {keys: "exec: [perl, relay.pl, 'URL/call', line], mode: line, deadline: 10m"},
	"frame":     {keys: "exec: [perl, relay.pl, 'URL/call-frame', line], mode: frame, deadline: 10m"},
	"whole":     {keys: relayEach + ", mode: whole"},
	"endpoint":  {keys: "http: {url: 'URL/call', timeout: 10m}"},
	"step":      {keys: relayEach, step: "jq: '{n, pad}'", needsJSON: true},
	"aggregate": {keys: relayEach, step: "aggregate: {by: {n: .n}, into: {pad: max(.pad)}}", needsJSON: true},
	"function":  {keys: "function: 'relay.py:call', args: {witness: 'URL/call', leak: 10}, cpus: 1, memory: 64MiB, deadline: 10m", needsJSON: true},
	"threads":   {keys: "function: 'relay:call', args: {witness: 'URL/call'}, threads: 3, deadline: 10m", needsJSON: true},
	"project": {keys: "function: 'in_project:call', interpreter: built-python, args: {witness: 'URL/call'}, deadline: 10m",
		needsJSON: true, inProject: true},
	"keyed": {keys: relayEach, keyed: true},
}

// promiseProject has the function of the role "project", and builds its interpreter. Lint needs the folder to exist.
const promiseProject = `project: {dir: testdata, setup: 'mkdir "$WEIR_ENV/bin" && ln -s "$(python3 -c "import sys; print(sys.executable)")" ` +
	`"$WEIR_ENV/bin/built-python"'}` + "\n"

// promiseSettings has further keys of the role under test. The filter rejects the response to unusableItem.
var promiseSettings = map[string]string{
	"default":                   "",
	"remember":                  ", remember: true",
	"side effects":              ", idempotent: false, accept: .n",
	"side effects and remember": ", idempotent: false, accept: .n, remember: true",
}

// documentSources has the roles that turn a line into a document.
var documentSources = map[itemFormat]string{
	indentedJSON: "exec: [perl, relay.pl, 'URL/indent-frame', line], mode: frame, procs: 1, deadline: 10m",
	htmlPages:    "http: {url: 'URL/page?n={json:n}', timeout: 10m}", // The field gives each line of a block its own request.
}

// A promisePipeline has the features that determine the pipeline file.
type promisePipeline struct {
	tap            *promiseTap
	sink           *promiseSink
	role, settings string
	format         itemFormat
	stateful       bool
	hasSpareNode   bool // the role under test has a second node, so that weir up can drain one
	hasFaultTap    bool
	hasSchedule    bool
}

type promiseTap struct {
	connector.TapTraits
	name, yaml string
}

type promiseSink struct {
	connector.SinkTraits
	name, yaml string
}

// A promiseCase is one row of the covering array.
type promiseCase struct {
	promisePipeline
	runMode   string // "run", "up", "join" or "cluster"
	operation string
}

func (p promisePipeline) hasSideEffects() bool { return strings.HasPrefix(p.settings, "side effects") }

// hasTotal reports whether a role computes its result from many items.
func (p promisePipeline) hasTotal() bool { return p.role == "whole" || p.role == "aggregate" }

// upsertsTotals reports whether each result covers all input so far, and replaces the previous one.
func (p promisePipeline) upsertsTotals() bool {
	return p.hasTotal() && p.sink.Upserts && !p.tap.Endless
}

// storesRepeatedRows reports whether the sink would have a row twice if it got the row's line again.
func (p promisePipeline) storesRepeatedRows() bool {
	overwritesByName := p.sink.RecordName != "" && !strings.Contains(p.sink.RecordName, "{id}")
	keepsNothing := p.sink.Stdout || p.sink.Results || p.sink.name == "discard"
	return !p.sink.Upserts && !overwritesByName && !keepsNothing
}

// faultTap exits with the code in the file exit-code, once that exists.
const faultTap = "fault: {tap: {sh: 'until [ -s exit-code ]; do sleep 0.1; done; exit $(cat exit-code)'}, attempts: 1}"

// tapFormat is the form in which the tap gets the items. Only messages can be documents, and only HTTP has a content type.
func (p promisePipeline) tapFormat() itemFormat {
	takesMessages := (p.tap.Messages || p.tap.Brokers != nil) && !strings.HasSuffix(p.tap.name, " script")
	if p.tap.name == "http" || takesMessages && p.format == indentedJSON {
		return p.format
	}
	return jsonLines
}

// file returns the pipeline file.
func (p promisePipeline) file(tapYAML, sinkYAML, witnessURL string) string {
	roles := []string{"in: " + tapYAML, "out: {sink: " + sinkYAML + "}"}
	var graph []string
	if p.hasFaultTap {
		roles, graph = append(roles, faultTap, "nowhere: {sink: discard}"), append(graph, "fault -> nowhere")
	}
	last := "in"
	appendRole := func(name, keys string) {
		roles = append(roles, fmt.Sprintf("%s: {%s}", name, strings.ReplaceAll(keys, "URL", witnessURL)))
		graph = append(graph, last+" -> "+name)
		last = name
	}
	if p.tap.name == "generate" {
		appendRole("json", `parse: {regex: '0*(?P<n>\d+) (?P<pad>x+)', numbers: [n]}`)
	}
	if p.stateful { // Each batch has each key once, so only the state can tell a later batch from the first.
		key := fmt.Sprint(".n % ", batchItems)
		if p.format == forms {
			key = `$meta.headers["x-key"]`
		}
		roles = append(roles, "seen: {dedupe: {key: '"+key+"'}}",
			"first: {sink: {file: first.txt}}", "later: {sink: {file: later.txt}}")
		graph = append(graph, last+" -> seen -> first", "seen.duplicate -> later")
	}
	if p.tapFormat() != p.format {
		appendRole("documents", documentSources[p.format])
	}
	if p.format != jsonLines {
		graph = append(graph, last+" -> out")
	}
	role := promiseRoles[p.role]
	if p.role == "aggregate" && p.tap.Endless {
		role.step += ", every: 1s"
	}
	if role.step != "" {
		appendRole("step", role.step)
	}
	var topLevel string
	if p.hasSchedule { // Only weir trigger starts a run, except in one minute of a leap year.
		topLevel = "schedule: '0 3 29 2 *'\n"
	}
	if role.inProject {
		topLevel += promiseProject
	}
	if role.keyed || p.hasSpareNode && p.role == "whole" {
		topLevel += fmt.Sprintf("edges:\n  %s -> work: {by: key, key: line}\n", last)
	}
	if role.keyed || p.hasSpareNode {
		role.keys += ", nodes: 2"
	}
	if p.role == "whole" && p.tap.Endless {
		role.keys += ", every: 1s"
	}
	appendRole("work", role.keys+promiseSettings[p.settings]+", backoff: 10ms")
	return fmt.Sprintf("pipeline: p\ngraph: %s -> out\nroles:\n  %s\n%s", strings.Join(graph, "; "), strings.Join(roles, "\n  "), topLevel)
}

// lintError returns the first error that lint finds in the pipeline, or "".
func (p promisePipeline) lintError() string {
	f, err := pipefile.Parse("weir.yaml", []byte(p.file(p.tap.yaml, p.sink.yaml, "http://127.0.0.1:1")), nil, plan.Resolve)
	if configErr, ok := errors.AsType[*configkey.Error](err); ok {
		return "lint: " + configErr.Text
	} else if err != nil {
		return "lint: " + err.Error()
	}
	for _, problem := range plan.CheckFile(f) {
		if problem.Severity == plan.SeverityError {
			return "lint: " + problem.Text
		}
	}
	if err := plan.New(f, plan.RunMode{Place: plan.LongRunning, DataDir: true}).CheckSchedule(); err != nil {
		return "lint: " + err.Error()
	}
	return ""
}

// whyImpossible returns why the features cannot be combined, whatever lint says, or "".
func (c promiseCase) whyImpossible() string {
	switch {
	case c.operation == "dry" && c.tap.hasClients():
		return "--dry rejects a tap whose input it would consume"
	case c.operation == "dry" && c.runMode != "run":
		return "only a local weir run has --dry"
	case c.operation == "limit" && c.runMode == "cluster":
		return "a long-running cluster has no --limit"
	case c.operation == "limit" && (!c.tap.Resumes || c.tap.hasClients()):
		return "--limit rejects a tap that cannot leave input for the next run"
	case (c.operation == "from-start" || c.hasFaultTap || c.hasSchedule) && c.runMode == "cluster" && c.tap.Stdin:
		return "a running node cannot read its stdin again"
	case c.operation == "restore" && c.runMode != "cluster":
		return "a restore creates a long-running cluster"
	case strings.HasPrefix(c.operation, "replace") && !c.tap.hasFiles():
		return "only files and objects can be replaced"
	case c.operation == "more input" && (!c.tap.hasFiles() || !c.isBatch()):
		return "only a batch of files or objects gets more input between two runs; an unbounded tap gets more in every operation"
	case c.hasSchedule && (c.runMode != "cluster" || c.tap.Endless):
		return "a schedule of runs needs a long-running cluster and a bounded tap"
	case c.operation == "tap fails" && !c.tap.Program.IsSet():
		return "only the taps exec and sh have a program"
	case c.format == forms && c.tap.name != "http":
		return "only the HTTP tap receives forms"
	case c.sink.Results && c.tap.Jobs == nil:
		return "only jobs have a result"
	case c.runMode == "join" && (c.tap.Unserved || c.tap.Jobs != nil):
		return "--join rejects the taps put and jobs"
	case c.runMode == "join" && (c.stateful || c.hasTotal()):
		return "--join with a data directory rejects stateful roles"
	}
	return ""
}

// The dimensions of the covering array. The largest come first, which keeps the array small.
const (
	tapDimension = iota
	sinkDimension
	operationDimension
	roleDimension
	settingsDimension
	runModeDimension
	formatDimension
	stateDimension
	dimensionCount
)

var dimensionNames = [dimensionCount]string{"tap", "sink", "operation", "role", "settings", "mode", "body", "state"}

// promiseFeatures has the values of all dimensions.
type promiseFeatures struct {
	names [dimensionCount][]string
	taps  []*promiseTap
	sinks []*promiseSink
}

// loadPromiseFeatures opens each connector case once, to get its YAML and its traits.
func loadPromiseFeatures(t *testing.T, pool *serverPool) *promiseFeatures {
	taps, sinks := new(promiseScenario).connectorCases(t)
	f := &promiseFeatures{names: [dimensionCount][]string{
		tapDimension:       weightedNames(taps),
		sinkDimension:      weightedNames(sinks),
		operationDimension: slices.Sorted(maps.Keys(promiseOperations)),
		roleDimension:      slices.Sorted(maps.Keys(promiseRoles)),
		settingsDimension:  slices.Sorted(maps.Keys(promiseSettings)),
		runModeDimension:   {"run", "up", "join", "cluster"},
		formatDimension:    {string(jsonLines), string(indentedJSON), string(htmlPages), string(forms)},
		stateDimension:     {"stateless", "stateful"},
	}}
	for i, name := range f.names[tapDimension] {
		r := newPooledRig(t, t.TempDir(), pool)
		yaml, _ := openConnector(r, "tap", uint64(i), taps[name])
		traits, _ := r.traits(yaml, "discard")
		f.taps = append(f.taps, &promiseTap{traits, name, yaml})
	}
	for i, name := range f.names[sinkDimension] {
		r := newPooledRig(t, t.TempDir(), pool)
		yaml, _ := openConnector(r, "sink", uint64(i), sinks[name])
		_, traits := r.traits("{tap: jobs}", yaml)
		f.sinks = append(f.sinks, &promiseSink{traits, name, yaml})
	}
	return f
}

// newPooledRig returns a rig that only serves to open connector cases in dir. It has no nodes.
func newPooledRig(t *testing.T, dir string, pool *serverPool) *connectorRig {
	return &connectorRig{testCluster: &testCluster{t: t, dir: dir, waitTimeout: *faultWaitTimeout}, pool: pool}
}

func (f *promiseFeatures) namesOf(row []int) (names [dimensionCount]string) {
	for dimension, value := range row {
		names[dimension] = f.names[dimension][value]
	}
	return names
}

func (f *promiseFeatures) caseOf(row []int) promiseCase {
	names := f.namesOf(row)
	return promiseCase{runMode: names[runModeDimension], operation: names[operationDimension], promisePipeline: promisePipeline{
		tap: f.taps[row[tapDimension]], sink: f.sinks[row[sinkDimension]],
		role: names[roleDimension], settings: names[settingsDimension],
		format: itemFormat(names[formatDimension]), stateful: names[stateDimension] == "stateful",
		hasSpareNode: names[runModeDimension] == "up" && names[operationDimension] == "drain",
		hasFaultTap:  names[operationDimension] == "failure", hasSchedule: names[operationDimension] == "schedule",
	}}
}

// cover returns a covering array. It also has larger combinations, since some pairs test a promise only together with
// a third value: each operation in each run mode has side effects, each tap is restored with state and fails with side
// effects, and a file changes before side effects and before an upsert.
func (f *promiseFeatures) cover(seed uint64) *coveringArray {
	var sizes []int
	for _, names := range f.names {
		sizes = append(sizes, len(names))
	}
	named := func(dimension int, name string) dimensionValue {
		return dimensionValue{dimension, slices.Index(f.names[dimension], name)}
	}
	a := newCoveringArray(seed, sizes,
		func(row []int) string { return f.caseOf(row).whyImpossible() },
		func(row []int) string { return f.caseOf(row).lintError() })
	restore, stateful := named(operationDimension, "restore"), named(stateDimension, "stateful")
	lines, sideEffects := named(formatDimension, string(jsonLines)), named(settingsDimension, "side effects")
	for _, operation := range f.names[operationDimension] {
		for _, mode := range f.names[runModeDimension] {
			a.addRowWith(named(operationDimension, operation), named(runModeDimension, mode), sideEffects, lines)
		}
	}
	for _, tap := range f.names[tapDimension] {
		a.addRowWith(named(tapDimension, tap), restore, stateful, lines)
		a.addRowWith(named(tapDimension, tap), named(operationDimension, "failure"), sideEffects, lines)
	}
	file, upsert := named(tapDimension, "file"), named(sinkDimension, "upsert")
	a.addRowWith(file, named(operationDimension, "schedule"), sideEffects, lines)
	a.addRowWith(file, named(operationDimension, "more input"), named(roleDimension, "aggregate"), sideEffects, upsert, lines)
	for _, c := range []struct{ mode, tap string }{{"run", "file"}, {"up", "glob"}, {"join", "directory"}, {"cluster", "s3 watched"}} {
		a.addRowWith(named(runModeDimension, c.mode), named(tapDimension, c.tap), named(operationDimension, "replace"), upsert,
			named(roleDimension, "each"), named(settingsDimension, "default"), lines)
	}
	a.coverAllPairs()
	for _, tap := range f.taps {
		if tap.Follows { // With these values it emits blocks, which get new IDs if they are read again.
			a.addRowWith(named(tapDimension, tap.name), restore, stateful, lines,
				named(roleDimension, "each"), named(settingsDimension, "default"), named(sinkDimension, "file"))
		}
	}
	for _, sink := range []string{"file", "upsert"} { // A scheduled run may read a changed file only if no row is doubled.
		a.addRowWith(file, named(operationDimension, "schedule"), named(sinkDimension, sink), lines,
			named(roleDimension, "each"), named(settingsDimension, "default"))
	}
	return a
}

// describe returns the number of pairs, and lists the excluded ones by reason, and the exemptions.
func (f *promiseFeatures) describe(a *coveringArray) string {
	label := func(v dimensionValue) string {
		return dimensionNames[v.dimension] + " " + f.names[v.dimension][v.value]
	}
	byReason := make(map[string][]string)
	for _, pair := range a.allPairs() {
		if reason := a.excluded[pair]; reason != "" {
			byReason[reason] = append(byReason[reason], label(pair[0])+" + "+label(pair[1]))
		}
	}
	text := fmt.Sprintf("%d cases cover %d pairs; %d pairs are excluded", len(a.rows), len(a.covered), len(a.excluded))
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		text += fmt.Sprintf("\n%s\n    %s", reason, strings.Join(byReason[reason], "\n    "))
	}
	for _, e := range promiseExemptions {
		text += fmt.Sprintf("\nitems may repeat %s\n    docs/%s: %q", e.when, e.page, e.sentence)
	}
	return text
}

// excludedPairs is how many pairs no case has. It keeps a new rule of lint from removing cases unnoticed.
const excludedPairs = 151

// promiseShares is how many runs of make ci-full it takes to cover the array.
const promiseShares = 10

// nodeCount estimates how many nodes a case runs at a time. weir up has one for each role, a voter and its supervisor.
func (c promiseCase) nodeCount() int {
	return map[string]int{"run": 1, "cluster": 2, "join": 3, "up": len(c.mainRoles()) + 3}[c.runMode]
}

func runPromiseScenarios(t *testing.T, binary string) {
	tier.Need(t, "perl", "python3")
	parallelUnlessMeasuring(t)
	pool := &serverPool{owner: t, servers: make(map[string]*servertest.Server)}
	features := loadPromiseFeatures(t, pool)
	array := features.cover(*situationSeed)
	t.Logf("seed %d: %s", *situationSeed, features.describe(array))
	if len(array.excluded) != excludedPairs {
		t.Errorf("%d pairs are excluded, want %d: check the list above", len(array.excluded), excludedPairs)
	}
	for _, i := range tier.Share(t, promiseShares, tier.Range(0, uint64(len(array.rows)))) {
		names, c := features.namesOf(array.rows[i]), features.caseOf(array.rows[i])
		t.Run(fmt.Sprintf("%d,%s", i, strings.Join(names[:], ",")), func(t *testing.T) {
			parallelWithNodes(t, c.nodeCount())
			s := newPromiseScenario(t, i, c, binary, pool)
			defer s.logStatusIfFailed()
			promiseOperations[s.operation](s)
			s.finish()
			s.checkNoObsoleteLetters()
		})
	}
	runClusterScenarios(t, binary, features, pool)
}
