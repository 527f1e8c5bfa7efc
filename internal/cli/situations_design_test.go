package cli

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// This file has the pipelines that TestSituations edits, and spells them as files. It is pure.

// A design is one version of a pipeline: tap -> filter -> program -> fork, and then each branch.
type design struct {
	pipeline string
	tap      string // the name of the role
	format   inputFormat
	pattern  int // an index of patterns
	reading  reading
	byLine   bool // The tap has records: line.
	fromEnd  bool // The tap has from: end, which must not matter once it has a position.

	filter     int // drops the multiples of this number; 0: there is no filter
	filterName string
	mode       string // of the program; "": there is none
	argument   int    // The program signs each line with its argument plus the number in its script.
	script     int
	nodes      int
	rate       int
	fork       fork
	meets      bool // The ends of a fork meet in a role of their own, even if there is only one branch.

	branches []branch
}

type inputFormat string

const (
	asJSON   inputFormat = "json"
	asCSV    inputFormat = "csv"
	asEvents inputFormat = "events" // of two lines each
)

// A reading is the keys that say where a tap ends.
type reading string

const (
	plainly  reading = ""
	untilEnd reading = ", follow: true, until: end"
	forEver  reading = ", follow: true"
)

// patterns are the ways in which a tap finds its files. Each finds firstInput.
var patterns = []struct{ keys, matches string }{
	{"file: in/01.log", firstInput},
	{"file: ./in/../in/01.log", firstInput},
	{"glob: 'in/*.log'", "in/*.log"},
	{"glob: 'in/*.lo*'", "in/*"},
	{"directory: in", "in/*"},
}

const firstInput = "in/01.log"

func (d design) finds(name string) bool {
	found, _ := path.Match(patterns[d.pattern].matches, name) // The patterns are well-formed.
	return found
}

// A fork is a way in which lines part and meet again. All but noFork add 1000 to the value of each third line.
type fork string

const (
	noFork    fork = ""
	byPort    fork = "port"
	byPorts   fork = "ports"
	byFilters fork = "filters"
	bySplit   fork = "split"
	byMerge   fork = "merge"
)

const (
	raise      = `.v += 1000`
	raiseThird = `if .n % 3 == 1 then .v += 1000 else . end`
)

// forks has the chains of each fork, which begin at FROM, its roles, and the roles or ports at which it ends.
var forks = map[fork]struct {
	chains string
	roles  []string
	ends   string
}{
	byPort: {"FROM -> kind; kind.third -> raise", []string{`kind: {route: {third: '.n % 3 == 1'}}`, `raise: {jq: '` + raise + `'}`}, "kind, raise"},
	byPorts: {"FROM -> sort; sort.third -> up -> pass; sort.rest -> keep",
		[]string{`sort: {route: {third: '.n % 3 == 1', rest: 'true'}}`, `up: {jq: '` + raise + `'}`, `pass: {exec: [cat], mode: line}`, `keep: {jq: .}`}, "pass, keep"},
	byFilters: {"FROM -> third, rest", []string{`third: {jq: 'select(.n % 3 == 1) | ` + raise + `'}`, `rest: {jq: 'select(.n % 3 != 1)'}`}, "third, rest"},
	bySplit: {"FROM -> deal -> one, two",
		[]string{`deal: {jq: ., send: split}`, `one: {jq: '` + raiseThird + `'}`, `two: {jq: '` + raiseThird + `'}`}, "one, two"},
	byMerge: {"FROM -> value, others -> whole",
		[]string{`value: {jq: '` + raiseThird + ` | {v}'}`, `others: {jq: 'del(.v)'}`, `whole: {merge: object}`}, "whole"},
}

// A branch is dedupe -> aggregate -> having -> sink. Only the sink is always there.
type branch struct {
	id      int  // stays when anything is renamed
	witness bool // The branch begins at the tap, so it shows how far an endless tap has read.

	dedupe     int // So many neighbours have one key; 0: there is no dedupe.
	dedupeName string

	function      string // of the aggregate: sum, max or count; "": there is none
	groups        int    // The aggregate groups by the key modulo this.
	window        int    // in seconds; 0: the aggregate is a total
	late          int    // in seconds
	idle          bool
	aggregateName string
	having        bool // A filter keeps the totals that are even.

	store    store
	target   string // the name of the file or the table
	sinkName string
	csv      bool // The lines of a plain file are CSV, whatever its name.
}

type store string

const (
	inFile        store = "file"
	inOrderedFile store = "ordered file"
	inPartitions  store = "partitions"
	inTable       store = "table"
	inUpsertTable store = "upsert"
)

const csvHeader = "n,k,v,by"

func (b branch) isTable() bool { return b.store == inTable || b.store == inUpsertTable }

func (b branch) isTotal() bool { return b.function != "" && b.window == 0 }

// needsOrder reports whether the result may depend on the order of the lines.
func (b branch) needsOrder() bool {
	return b.dedupe > 0 || b.window > 0 || b.function == "" && (b.store == inOrderedFile || b.store == inUpsertTable)
}

func (d design) has(is func(branch) bool) bool { return slices.ContainsFunc(d.branches, is) }

// hasMeeting reports whether a role joins the ends of the fork. Lint wants both ends to reach an order by the same roles.
func (d design) hasMeeting() bool {
	return strings.Contains(forks[d.fork].ends, ",") && (d.meets || d.countBranches() > 1)
}

// countBranches does not count a witness.
func (d design) countBranches() int {
	return len(slices.DeleteFunc(slices.Clone(d.branches), func(b branch) bool { return b.witness }))
}

func (d design) clone() design {
	d.branches = slices.Clone(d.branches)
	return d
}

// A draft is a pipeline file that is being written.
type draft struct {
	chains []string
	roles  []string // each as NAME: KEYS
	last   string   // The next role reads these.
}

func (f *draft) then(name, format string, args ...any) {
	f.chains = append(f.chains, f.last+" -> "+name)
	f.roles = append(f.roles, name+": {"+fmt.Sprintf(format, args...)+"}")
	f.last = name
}

func (d design) draft() *draft {
	keys := patterns[d.pattern].keys + string(d.reading)
	if d.fromEnd {
		keys += ", from: end"
	}
	keys += map[inputFormat]string{asCSV: ", csv: {numbers: [n, k, v]}", asEvents: ", multiline: {start: '^E'}"}[d.format] + "}"
	if d.byLine {
		keys += ", records: line"
	}
	f := &draft{roles: []string{d.tap + ": {tap: {" + keys + "}"}, last: d.tap}
	if d.format == asEvents {
		f.then("fields", `jq: '.message | select(startswith("E")) | [scan("[0-9]+") | tonumber] | {n: .[0], k: .[1], v: (.[2] // 0)}'`)
	}
	source := f.last
	if d.filter > 0 {
		f.then(d.filterName, "jq: 'select(.n %% %d != 0)'", d.filter)
	}
	if d.mode != "" {
		keys := fmt.Sprintf("exec: [perl, sign.pl, '%d'], mode: %s, procs: 2, deadline: 1h, nodes: %d", d.argument, d.mode, d.nodes)
		if d.rate > 0 {
			keys += fmt.Sprintf(", rate: %d/s", d.rate)
		}
		f.then("sign", "%s", keys)
	}
	if shape, ok := forks[d.fork]; ok {
		f.chains = append(f.chains, strings.ReplaceAll(shape.chains, "FROM", f.last))
		f.roles = append(f.roles, shape.roles...)
		f.last = shape.ends
	}
	if d.hasMeeting() {
		f.then("met", "jq: .")
	}
	trunk := f.last
	for _, b := range d.branches {
		f.last = trunk
		if b.witness {
			f.last = source
		}
		f.addBranch(b)
	}
	return f
}

func (f *draft) addBranch(b branch) {
	if b.dedupe > 0 {
		f.then(b.dedupeName, "dedupe: {key: '.n / %d | floor'}", b.dedupe)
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
		f.then(b.aggregateName, "aggregate: {by: {k: '.k %% %d'}, into: {v: %s(.v)}%s}", b.groups, b.function, window)
	}
	if b.having {
		f.then(fmt.Sprint("having", b.id), "jq: 'select(.v %% 2 == 0)'")
	}
	switch b.store {
	case inFile:
		f.then(b.sinkName, "sink: {file: %s.jsonl%s}", b.target, map[bool]string{true: ", csv: true, header: '" + csvHeader + "'"}[b.csv])
	case inOrderedFile:
		f.then(b.sinkName, "sink: {file: %s.jsonl}, order: source", b.target)
	case inPartitions:
		f.then(b.sinkName, "sink: {file: '%s/{json:k}.jsonl'}", b.target)
	case inTable:
		f.then(b.sinkName, "sink: {sqlite: {file: %s.db, table: t}}", b.target)
	case inUpsertTable:
		f.then(b.sinkName, "sink: {sqlite: {file: %s.db, table: t, columns: {%s}, upsert: [%s]}}", b.target, columns, key)
	}
}

func (d design) file() string {
	f := d.draft()
	return fmt.Sprintf("pipeline: %s\ngraph: %s\nroles:\n  %s\n", d.pipeline, strings.Join(f.chains, "; "), strings.Join(f.roles, "\n  "))
}

func (d design) roleNames() (names []string) {
	for _, role := range d.draft().roles {
		name, _, _ := strings.Cut(role, ":")
		names = append(names, name)
	}
	return names
}

// scriptFile is sign.pl. It holds line N while the file hold-N exists, and says so by the directory held.
func (d design) scriptFile() string {
	return fmt.Sprintf(`$| = 1; $by = %d + shift;
while (<STDIN>) { ($n) = /"n":(\d+)/; mkdir "held" if -e "hold-$n"; select undef, undef, undef, 0.02 while -e "hold-$n"; s/}/,"by":$by}/; print }
`, d.script)
}
