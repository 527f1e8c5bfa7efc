package systemtest

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// This file defines the pipelines that TestSituations edits between runs, and renders them as pipeline files. It does
// no I/O.

// A pipelineDesign is one version of a generated pipeline: tap -> filter -> program -> fork, followed by the branches.
type pipelineDesign struct {
	pipeline string
	tap      string // the role's name
	format   inputFormat
	pattern  int // an index into inputPatterns
	readMode tapReadMode
	byLine   bool // the tap has `records: line`
	fromEnd  bool // the tap has `from: end`, which must have no effect once it has a position

	filter      int // drops the lines whose number is a multiple of this; 0 means no filter
	filterName  string
	mode        string // the program's mode; empty means no program
	argument    int    // the program stamps each line with argument + script, its signature
	script      int
	nodes       int
	rate        int
	fork        forkKind
	alwaysJoins bool // the fork's ends join in an extra role even if there is only one branch

	branches []sinkBranch
}

type inputFormat string

const (
	asJSON   inputFormat = "json"
	asCSV    inputFormat = "csv"
	asEvents inputFormat = "events" // multiline events of two lines each
)

// A tapReadMode is the YAML that specifies where a tap stops reading.
type tapReadMode string

const (
	readOnce      tapReadMode = ""
	followToEnd   tapReadMode = ", follow: true, until: end"
	followForever tapReadMode = ", follow: true"
)

// inputPatterns lists the ways in which a tap can select its files. Each of them matches firstInput.
var inputPatterns = []struct{ keys, matches string }{
	{"file: in/01.log", firstInput},
	{"file: ./in/../in/01.log", firstInput},
	{"glob: 'in/*.log'", "in/*.log"},
	{"glob: 'in/*.lo*'", "in/*"},
	{"directory: in", "in/*"},
}

const firstInput = "in/01.log"

func (d pipelineDesign) readsFile(name string) bool {
	found, _ := path.Match(inputPatterns[d.pattern].matches, name) // The patterns are well-formed.
	return found
}

// A forkKind is a way to split the lines and reunite them. Every kind except noFork adds 1000 to the value of every
// third line.
type forkKind string

const (
	noFork    forkKind = ""
	byPort    forkKind = "port"
	byPorts   forkKind = "ports"
	byFilters forkKind = "filters"
	bySplit   forkKind = "split"
	byMerge   forkKind = "merge"
)

const (
	raiseFilter      = `.v += 1000`
	raiseThirdFilter = `if .n % 3 == 1 then .v += 1000 else . end`
)

// forkLayouts has, for each forkKind, its edges starting at FROM, its roles, and the roles or ports at which it ends.
var forkLayouts = map[forkKind]struct {
	chains string
	roles  []string
	ends   string
}{
	byPort: {"FROM -> kind; kind.third -> raise", []string{`kind: {route: {third: '.n % 3 == 1'}}`, `raise: {jq: '` + raiseFilter + `'}`}, "kind, raise"},
	byPorts: {"FROM -> sort; sort.third -> up -> pass; sort.rest -> keep",
		[]string{`sort: {route: {third: '.n % 3 == 1', rest: 'true'}}`, `up: {jq: '` + raiseFilter + `'}`, `pass: {exec: [cat], mode: line}`, `keep: {jq: .}`}, "pass, keep"},
	byFilters: {"FROM -> third, rest", []string{`third: {jq: 'select(.n % 3 == 1) | ` + raiseFilter + `'}`, `rest: {jq: 'select(.n % 3 != 1)'}`}, "third, rest"},
	bySplit: {"FROM -> deal -> one, two",
		[]string{`deal: {jq: ., send: split}`, `one: {jq: '` + raiseThirdFilter + `'}`, `two: {jq: '` + raiseThirdFilter + `'}`}, "one, two"},
	byMerge: {"FROM -> value, others -> whole",
		[]string{`value: {jq: '` + raiseThirdFilter + ` | {v}'}`, `others: {jq: 'del(.v)'}`, `whole: {merge: object}`}, "whole"},
}

// A sinkBranch is the chain dedupe -> aggregate -> having -> sink. Everything but the sink is optional.
type sinkBranch struct {
	id      int  // stable across renames
	isProbe bool // the branch starts at the tap, so it shows how far an unbounded tap has read

	dedupe     int // how many consecutive lines share a key; 0 means no dedupe
	dedupeName string

	function      string // "sum", "max" or "count"; empty means no aggregate
	groups        int    // the aggregate groups by the key modulo this
	window        int    // in seconds; 0 means a total over all input
	late          int    // in seconds
	idle          bool
	aggregateName string
	having        bool // a filter keeps only the even totals

	store    storeKind
	target   string // the name of the output file or table
	sinkName string
	csv      bool // a plain file is written as CSV, regardless of its name
}

type storeKind string

const (
	inFile        storeKind = "file"
	inOrderedFile storeKind = "ordered file"
	inPartitions  storeKind = "partitions"
	inTable       storeKind = "table"
	inUpsertTable storeKind = "upsert"
)

const csvHeader = "n,k,v,by"

func (b sinkBranch) isTable() bool { return b.store == inTable || b.store == inUpsertTable }

func (b sinkBranch) isTotal() bool { return b.function != "" && b.window == 0 }

// needsOrder reports whether the result may depend on the order of the lines.
func (b sinkBranch) needsOrder() bool {
	return b.dedupe > 0 || b.window > 0 || b.function == "" && (b.store == inOrderedFile || b.store == inUpsertTable)
}

func (d pipelineDesign) hasBranch(pred func(sinkBranch) bool) bool {
	return slices.ContainsFunc(d.branches, pred)
}

// hasJoinRole reports whether an extra role joins the ends of the fork. Lint requires both ends to reach an ordered
// sink through the same roles.
func (d pipelineDesign) hasJoinRole() bool {
	return strings.Contains(forkLayouts[d.fork].ends, ",") && (d.alwaysJoins || d.countBranches() > 1)
}

// countBranches returns the number of branches, not counting a probe.
func (d pipelineDesign) countBranches() int {
	return len(slices.DeleteFunc(slices.Clone(d.branches), func(b sinkBranch) bool { return b.isProbe }))
}

func (d pipelineDesign) clone() pipelineDesign {
	d.branches = slices.Clone(d.branches)
	return d
}

// A fileBuilder accumulates the graph and the roles of a pipeline file.
type fileBuilder struct {
	chains []string
	roles  []string // each has the form "NAME: KEYS"
	last   string   // the roles or ports that the next role reads from
}

func (f *fileBuilder) appendRole(name, format string, args ...any) {
	f.chains = append(f.chains, f.last+" -> "+name)
	f.roles = append(f.roles, name+": {"+fmt.Sprintf(format, args...)+"}")
	f.last = name
}

func (d pipelineDesign) build() *fileBuilder {
	keys := inputPatterns[d.pattern].keys + string(d.readMode)
	if d.fromEnd {
		keys += ", from: end"
	}
	keys += map[inputFormat]string{asCSV: ", csv: {numbers: [n, k, v]}", asEvents: ", multiline: {start: '^E'}"}[d.format] + "}"
	if d.byLine {
		keys += ", records: line"
	}
	f := &fileBuilder{roles: []string{d.tap + ": {tap: {" + keys + "}"}, last: d.tap}
	if d.format == asEvents {
		f.appendRole("fields", `jq: '.message | select(startswith("E")) | [scan("[0-9]+") | tonumber] | {n: .[0], k: .[1], v: (.[2] // 0)}'`)
	}
	source := f.last
	if d.filter > 0 {
		f.appendRole(d.filterName, "jq: 'select(.n %% %d != 0)'", d.filter)
	}
	if d.mode != "" {
		keys := fmt.Sprintf("exec: [perl, sign.pl, '%d'], mode: %s, procs: 2, deadline: 1h, nodes: %d", d.argument, d.mode, d.nodes)
		if d.rate > 0 {
			keys += fmt.Sprintf(", rate: %d/s", d.rate)
		}
		f.appendRole("sign", "%s", keys)
	}
	if shape, ok := forkLayouts[d.fork]; ok {
		f.chains = append(f.chains, strings.ReplaceAll(shape.chains, "FROM", f.last))
		f.roles = append(f.roles, shape.roles...)
		f.last = shape.ends
	}
	if d.hasJoinRole() {
		f.appendRole("met", "jq: .")
	}
	trunk := f.last
	for _, b := range d.branches {
		f.last = trunk
		if b.isProbe {
			f.last = source
		}
		f.addBranch(b)
	}
	return f
}

func (f *fileBuilder) addBranch(b sinkBranch) {
	if b.dedupe > 0 {
		f.appendRole(b.dedupeName, "dedupe: {key: '.n / %d | floor'}", b.dedupe)
	}
	key := "k"
	columns := "k: json:k, body: body"
	if b.function != "" {
		window := ""
		if b.window > 0 {
			window = fmt.Sprintf(", window: {size: %ds, time: .n, late: %ds%s}", b.window, b.late, map[bool]string{true: ", idle: 1h"}[b.idle])
			key += ", start"
			columns += ", start: json:window_start"
		}
		f.appendRole(b.aggregateName, "aggregate: {by: {k: '.k %% %d'}, into: {v: %s(.v)}%s}", b.groups, b.function, window)
	}
	if b.having {
		f.appendRole(fmt.Sprint("having", b.id), "jq: 'select(.v %% 2 == 0)'")
	}
	switch b.store {
	case inFile:
		f.appendRole(b.sinkName, "sink: {file: %s.jsonl%s}", b.target, map[bool]string{true: ", csv: true, header: '" + csvHeader + "'"}[b.csv])
	case inOrderedFile:
		f.appendRole(b.sinkName, "sink: {file: %s.jsonl}, order: source", b.target)
	case inPartitions:
		f.appendRole(b.sinkName, "sink: {file: '%s/{json:k}.jsonl'}", b.target)
	case inTable:
		f.appendRole(b.sinkName, "sink: {sqlite: {file: %s.db, table: t}}", b.target)
	case inUpsertTable:
		f.appendRole(b.sinkName, "sink: {sqlite: {file: %s.db, table: t, columns: {%s}, upsert: [%s]}}", b.target, columns, key)
	}
}

func (d pipelineDesign) yaml() string { return d.build().yaml(d.pipeline) }

func (f *fileBuilder) yaml(pipeline string) string {
	return fmt.Sprintf("pipeline: %s\ngraph: %s\nroles:\n  %s\n", pipeline, strings.Join(f.chains, "; "), strings.Join(f.roles, "\n  "))
}

func (d pipelineDesign) roleNames() (names []string) {
	for _, role := range d.build().roles {
		name, _, _ := strings.Cut(role, ":")
		names = append(names, name)
	}
	return names
}

// scriptFile returns the program sign.pl. The program blocks on line N while the file hold-N exists, and signals that
// by creating the directory "held".
func (d pipelineDesign) scriptFile() string {
	return fmt.Sprintf(`$| = 1; $by = %d + shift;
while (<STDIN>) { ($n) = /"n":(\d+)/; mkdir "held" if -e "hold-$n"; select undef, undef, undef, 0.02 while -e "hold-$n"; s/}/,"by":$by}/; print }
`, d.script)
}
