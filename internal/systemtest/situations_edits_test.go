package systemtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// This file generates the initial pipeline of an edit scenario of TestSituations, and the edits between its runs.

// An editGenerator generates random pipeline designs and edits.
type editGenerator struct {
	*rand.Rand
	nameCount int // names handed out so far
}

func pickAny[T any](e *editGenerator, choices ...T) T { return choices[e.IntN(len(choices))] }

// pickOther returns a random one of choices, other than current.
func pickOther[T comparable](e *editGenerator, current T, choices ...T) T {
	return pickAny(e, slices.DeleteFunc(slices.Clone(choices), func(c T) bool { return c == current })...)
}

func (e *editGenerator) oneIn(n int) bool { return e.IntN(n) == 0 }

// uniqueName returns a name that has not been used before.
func (e *editGenerator) uniqueName(prefix string) string {
	e.nameCount++
	return fmt.Sprint(prefix, e.nameCount)
}

func (e *editGenerator) randomDesign() pipelineDesign {
	d := pipelineDesign{
		pipeline:   "p",
		tap:        "in",
		format:     pickAny(e, asJSON, asJSON, asJSON, asCSV, asEvents),
		pattern:    e.IntN(len(inputPatterns)),
		readMode:   pickAny(e, readOnce, readOnce, readOnce, followToEnd, followToEnd),
		byLine:     e.oneIn(4),
		filter:     pickAny(e, 0, 4, 5),
		filterName: "filter",
		mode:       pickAny(e, "", "", "line", "line", "each"),
		argument:   1,
		nodes:      1,
		fork:       pickAny(e, noFork, noFork, noFork, byPort, byPort, byPorts, byFilters, bySplit, byMerge),
	}
	d.alwaysJoins = e.oneIn(4)
	for range pickAny(e, 1, 1, 1, 2) {
		d.branches = append(d.branches, e.randomBranch())
	}
	if e.oneIn(4) {
		d.branches = append(d.branches, e.probeBranch())
	}
	return d
}

func (e *editGenerator) randomSink() sinkBranch {
	b := sinkBranch{target: e.uniqueName("out"), store: pickAny(e, inFile, inFile, inOrderedFile, inPartitions, inTable, inUpsertTable, inUpsertTable)}
	b.id = e.nameCount
	b.sinkName = b.target
	return b
}

func (e *editGenerator) probeBranch() sinkBranch {
	b := e.randomSink()
	b.store = inFile
	b.isProbe = true
	return b
}

func (e *editGenerator) randomBranch() sinkBranch {
	b := e.randomSink()
	if e.oneIn(4) {
		b.dedupe = 2
		b.dedupeName = e.uniqueName("once")
	}
	if e.oneIn(2) {
		return b
	}
	b.store = pickAny(e, b.store, inUpsertTable)
	b.function = pickAny(e, "sum", "sum", "max", "count")
	b.groups = pickAny(e, 1, 3, 7)
	b.aggregateName = e.uniqueName("sum")
	b.window = pickAny(e, 0, 0, 5, 10)
	b.late = pickAny(e, 0, 0, 3)
	b.having = b.window == 0 && e.oneIn(3)
	return b
}

// A pipelineEdit is something that a user does between two runs.
type pipelineEdit struct {
	name  string
	keys  string // the keys of the pipeline file that it changes
	flags editFlags
	apply func(e *editGenerator, d *pipelineDesign, b *sinkBranch) // b is one of d's branches. An inapplicable edit changes nothing.
}

type editFlags int

const (
	okAfterSuccess   editFlags = 1 << iota // weir must accept the edit after a successful run
	okAfterKill                            // weir must also accept it after a kill
	modeledAfterKill                       // the model can predict its result after a kill
	appliesLive                            // "weir apply" can make it without restarting a node
	leavesFiles                            // it changes neither the pipeline file nor the script

	alwaysOK = okAfterSuccess | okAfterKill | modeledAfterKill
)

func (ed pipelineEdit) has(flags editFlags) bool { return ed.flags&flags == flags }

// editScenario recognizes these edits by name.
const (
	editMoveFolder = "move the folder"
	editFromStart  = "start anew"
)

var edits = []pipelineEdit{
	{"nothing", "", alwaysOK | appliesLive | leavesFiles, func(*editGenerator, *pipelineDesign, *sinkBranch) {}},
	{editMoveFolder, "", alwaysOK | leavesFiles, func(*editGenerator, *pipelineDesign, *sinkBranch) {}},
	{editFromStart, "", alwaysOK | appliesLive | leavesFiles, func(*editGenerator, *pipelineDesign, *sinkBranch) {}},

	{"pattern", "tap.file tap.glob tap.directory", okAfterSuccess, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.pattern = e.IntN(len(inputPatterns)) }},
	{"follow", "tap.follow", okAfterSuccess, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		d.readMode = pickOther(e, d.readMode, readOnce, followToEnd, followForever)
	}},
	{"from", "tap.from", okAfterSuccess, func(_ *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.fromEnd = d.readMode != readOnce }},
	{"records", "records", okAfterSuccess | modeledAfterKill, func(_ *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.byLine = !d.byLine }},
	{"rename the tap", "roles", modeledAfterKill, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.tap = e.uniqueName("in") }},
	{"rename the pipeline", "pipeline", modeledAfterKill, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.pipeline = e.uniqueName("p") }},

	{"filter", "jq", alwaysOK | appliesLive, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		if d.filter > 0 {
			d.filter = pickOther(e, d.filter, 4, 5, 6)
		}
	}},
	{"add or remove the filter", "graph", okAfterSuccess | modeledAfterKill | appliesLive, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		d.filter = map[bool]int{true: 4}[d.filter == 0]
		d.filterName = e.uniqueName("filter")
	}},
	{"rename the filter", "roles", okAfterSuccess | modeledAfterKill | appliesLive, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.filterName = e.uniqueName("filter") }},
	{"program", "exec", alwaysOK, func(_ *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.argument++ }},
	{"script", "", alwaysOK, func(_ *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		if d.mode != "" {
			d.script += 10
		}
	}},
	{"mode", "mode", okAfterSuccess | modeledAfterKill, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		d.mode = pickOther(e, d.mode, "", "line", "each")
	}},
	{"nodes", "nodes", alwaysOK, func(_ *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.nodes = 3 - d.nodes }},
	{"rate", "rate", okAfterSuccess | modeledAfterKill | appliesLive, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) { d.rate = pickOther(e, d.rate, 0, 5000, 9000) }},
	{"fork", "graph route merge send", okAfterSuccess, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		d.fork = pickOther(e, d.fork, noFork, byPort, byPorts, byFilters, bySplit, byMerge)
	}},

	{"new sink", "graph", okAfterSuccess | modeledAfterKill | appliesLive, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		d.branches = append(d.branches, e.randomSink())
	}},
	{"new branch", "graph", appliesLive, func(e *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		d.branches = append(d.branches, e.randomBranch())
	}},
	{"remove a branch", "graph", modeledAfterKill, func(_ *editGenerator, d *pipelineDesign, _ *sinkBranch) {
		if d.countBranches() > 1 {
			d.branches = d.branches[1:]
		}
	}},
	{"rename a sink", "roles", modeledAfterKill, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.sinkName = e.uniqueName("out") }},
	{"target", "sink.file sink.sqlite.file", 0, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.target = e.uniqueName("out") }},
	{"format of a sink", "sink.csv", 0, func(_ *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.csv = b.function == "" && !b.csv }},

	{"add or remove a dedupe", "graph", appliesLive, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) {
		b.dedupe = map[bool]int{true: 2}[b.dedupe == 0]
		b.dedupeName = e.uniqueName("once")
	}},
	{"key of a dedupe", "dedupe.key", 0, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) {
		if b.dedupe > 0 {
			b.dedupe = pickOther(e, b.dedupe, 2, 3)
		}
	}},
	{"rename a dedupe", "roles", modeledAfterKill | appliesLive, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.dedupeName = e.uniqueName("once") }},

	{"function", "aggregate.into", modeledAfterKill, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) {
		if b.function != "" {
			b.function = pickOther(e, b.function, "sum", "max", "count")
		}
	}},
	{"groups", "aggregate.by", 0, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.groups = pickOther(e, b.groups, 1, 3, 7) }},
	{"size", "aggregate.window.size", 0, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) {
		if b.window > 0 {
			b.window = pickOther(e, b.window, 5, 10)
		}
	}},
	{"late", "aggregate.window.late", okAfterSuccess | appliesLive, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.late = pickOther(e, b.late, 0, 3, 12) }},
	{"idle", "aggregate.window.idle", okAfterSuccess | modeledAfterKill | appliesLive, func(_ *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.idle = !b.idle }},
	{"rename an aggregate", "roles", modeledAfterKill | appliesLive, func(e *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.aggregateName = e.uniqueName("sum") }},
	{"filter of totals", "graph", 0, func(_ *editGenerator, _ *pipelineDesign, b *sinkBranch) { b.having = b.isTotal() && !b.having }},
}

// randomEdit returns a random edit that has all of flags, and the design that results from it, which satisfies allowed.
func (e *editGenerator) randomEdit(old pipelineDesign, flags editFlags, allowed func(pipelineDesign) bool) (pipelineEdit, pipelineDesign) {
	old.fromEnd = false // `from: end` lasts for one run, since another edit may discard the position.
	for {
		ed := pickAny(e, edits...)
		if flags&modeledAfterKill != 0 && e.oneIn(4) { // Fixing a script is the most common edit after a kill.
			ed = edits[slices.IndexFunc(edits, func(ed pipelineEdit) bool { return ed.name == "script" })]
		}
		d := old.clone()
		b := &d.branches[e.IntN(len(d.branches))]
		if b.isProbe {
			b = new(sinkBranch)
		}
		ed.apply(e, &d, b)
		changed := d.yaml() != old.yaml() || d.script != old.script
		if ed.has(flags) && (changed || ed.has(leavesFiles)) && allowed(d) {
			return ed, d
		}
	}
}

// hasModel reports whether d has a single correct result for the given number of input files, and whether a test can
// tell when that result is complete.
func (d pipelineDesign) hasModel(files int) bool {
	switch {
	case d.readMode == readOnce:
		return true
	case files > 1 && d.hasBranch(sinkBranch.needsOrder): // Followed files are read in an interleaved order.
		return false
	case d.readMode == followForever: // A total needs the end of the input, and the last event would wait for a timeout.
		return d.format == asJSON && !d.hasBranch(sinkBranch.isTotal) && d.hasBranch(func(b sinkBranch) bool { return b.isProbe })
	}
	return true
}

// suitsEarlierRelease reports whether releases up to 0.4.0 produce the correct result for d in a first run.
func (d pipelineDesign) suitsEarlierRelease() bool {
	return d.readMode == readOnce && (d.fork == noFork || d.fork == byMerge || !d.hasBranch(sinkBranch.needsOrder))
}

// formatLine returns the text of input line n in two parts, between which a writer may pause.
func (format inputFormat) formatLine(n int) (head, rest string) {
	f := inputDataRow(n)
	switch format {
	case asCSV:
		return fmt.Sprintf("%d,%d,%d", f.N, f.K, f.V/10), fmt.Sprintln(f.V % 10)
	case asEvents:
		return fmt.Sprintf("E %d %d\n", f.N, f.K), fmt.Sprintf("  %d\n", f.V)
	}
	return fmt.Sprintf(`{"n":%d,"k":%d,"v":%d}`, f.N, f.K, f.V), "\n"
}
