package cli

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// This file draws a design, and the edits between its runs.

// An editor draws designs and edits.
type editor struct {
	*rand.Rand
	names int // given so far
}

func pick[T any](e *editor, choices ...T) T { return choices[e.IntN(len(choices))] }

// another returns one of the choices other than the present one.
func another[T comparable](e *editor, present T, choices ...T) T {
	return pick(e, slices.DeleteFunc(choices, func(c T) bool { return c == present })...)
}

func (e *editor) oneIn(n int) bool { return e.IntN(n) == 0 }

// name returns a name that was never used.
func (e *editor) name(prefix string) string {
	e.names++
	return fmt.Sprint(prefix, e.names)
}

func (e *editor) drawDesign() design {
	d := design{
		pipeline:   "p",
		tap:        "in",
		format:     pick(e, asJSON, asJSON, asJSON, asCSV, asEvents),
		pattern:    e.IntN(len(patterns)),
		reading:    pick(e, plainly, plainly, plainly, untilEnd, untilEnd),
		byLine:     e.oneIn(4),
		filter:     pick(e, 0, 4, 5),
		filterName: "filter",
		mode:       pick(e, "", "", "line", "line", "each"),
		argument:   1,
		nodes:      1,
		fork:       pick(e, noFork, noFork, noFork, byPort, byPort, byPorts, byFilters, bySplit, byMerge),
	}
	d.meets = e.oneIn(4)
	for range pick(e, 1, 1, 1, 2) {
		d.branches = append(d.branches, e.drawBranch())
	}
	if e.oneIn(4) {
		d.branches = append(d.branches, e.witness())
	}
	return d
}

func (e *editor) drawSink() branch {
	b := branch{target: e.name("out"), store: pick(e, inFile, inFile, inOrderedFile, inPartitions, inTable, inUpsertTable, inUpsertTable)}
	b.id = e.names
	b.sinkName = b.target
	return b
}

func (e *editor) witness() branch {
	b := e.drawSink()
	b.store = inFile
	b.witness = true
	return b
}

func (e *editor) drawBranch() branch {
	b := e.drawSink()
	if e.oneIn(4) {
		b.dedupe = 2
		b.dedupeName = e.name("once")
	}
	if e.oneIn(2) {
		return b
	}
	b.store = pick(e, b.store, inUpsertTable)
	b.function = pick(e, "sum", "sum", "max", "count")
	b.groups = pick(e, 1, 3, 7)
	b.aggregateName = e.name("sum")
	b.window = pick(e, 0, 0, 5, 10)
	b.late = pick(e, 0, 0, 3)
	b.having = b.window == 0 && e.oneIn(3)
	return b
}

// An edit is what a user does between two runs.
type edit struct {
	name  string
	keys  string // of the file, which it changes
	marks editMarks
	apply func(e *editor, d *design, b *branch) // b is one of the branches. An edit that does not fit changes nothing.
}

type editMarks int

const (
	everyday  editMarks = 1 << iota // weir must not refuse it after a run that has ended well.
	mending                         // weir must not refuse it after a kill either.
	afterKill                       // The model knows its result after a kill.
	standing                        // weir apply can make it, without a restart of a node.
	noChange                        // The files stay as they are.

	anyTime = everyday | mending | afterKill
)

func (ed edit) is(marks editMarks) bool { return ed.marks&marks == marks }

// The player knows these edits by their names.
const (
	moveFolder = "move the folder"
	startAnew  = "start anew"
)

var edits = []edit{
	{"nothing", "", anyTime | standing | noChange, func(*editor, *design, *branch) {}},
	{moveFolder, "", anyTime | noChange, func(*editor, *design, *branch) {}},
	{startAnew, "", anyTime | standing | noChange, func(*editor, *design, *branch) {}},

	{"pattern", "tap.file tap.glob tap.directory", everyday, func(e *editor, d *design, _ *branch) { d.pattern = e.IntN(len(patterns)) }},
	{"follow", "tap.follow", everyday, func(e *editor, d *design, _ *branch) { d.reading = another(e, d.reading, plainly, untilEnd, forEver) }},
	{"from", "tap.from", everyday, func(_ *editor, d *design, _ *branch) { d.fromEnd = d.reading != plainly }},
	{"records", "records", everyday | afterKill, func(_ *editor, d *design, _ *branch) { d.byLine = !d.byLine }},
	{"rename the tap", "roles", afterKill, func(e *editor, d *design, _ *branch) { d.tap = e.name("in") }},
	{"rename the pipeline", "pipeline", afterKill, func(e *editor, d *design, _ *branch) { d.pipeline = e.name("p") }},

	{"filter", "jq", anyTime | standing, func(e *editor, d *design, _ *branch) {
		if d.filter > 0 {
			d.filter = another(e, d.filter, 4, 5, 6)
		}
	}},
	{"add or remove the filter", "graph", everyday | afterKill | standing, func(e *editor, d *design, _ *branch) {
		d.filter = map[bool]int{true: 4}[d.filter == 0]
		d.filterName = e.name("filter")
	}},
	{"rename the filter", "roles", everyday | afterKill | standing, func(e *editor, d *design, _ *branch) { d.filterName = e.name("filter") }},
	{"program", "exec", anyTime, func(_ *editor, d *design, _ *branch) { d.argument++ }},
	{"script", "", anyTime, func(_ *editor, d *design, _ *branch) {
		if d.mode != "" {
			d.script += 10
		}
	}},
	{"mode", "mode", everyday | afterKill, func(e *editor, d *design, _ *branch) { d.mode = another(e, d.mode, "", "line", "each") }},
	{"nodes", "nodes", anyTime, func(_ *editor, d *design, _ *branch) { d.nodes = 3 - d.nodes }},
	{"rate", "rate", everyday | afterKill | standing, func(e *editor, d *design, _ *branch) { d.rate = another(e, d.rate, 0, 5000, 9000) }},
	{"fork", "graph route merge send", everyday, func(e *editor, d *design, _ *branch) {
		d.fork = another(e, d.fork, noFork, byPort, byPorts, byFilters, bySplit, byMerge)
	}},

	{"new sink", "graph", everyday | afterKill | standing, func(e *editor, d *design, _ *branch) { d.branches = append(d.branches, e.drawSink()) }},
	{"new branch", "graph", standing, func(e *editor, d *design, _ *branch) { d.branches = append(d.branches, e.drawBranch()) }},
	{"remove a branch", "graph", afterKill, func(_ *editor, d *design, _ *branch) {
		if d.countBranches() > 1 {
			d.branches = d.branches[1:]
		}
	}},
	{"rename a sink", "roles", afterKill, func(e *editor, _ *design, b *branch) { b.sinkName = e.name("out") }},
	{"target", "sink.file sink.sqlite.file", 0, func(e *editor, _ *design, b *branch) { b.target = e.name("out") }},
	{"format of a sink", "sink.csv", 0, func(_ *editor, _ *design, b *branch) { b.csv = b.function == "" && !b.csv }},

	{"add or remove a dedupe", "graph", standing, func(e *editor, _ *design, b *branch) {
		b.dedupe = map[bool]int{true: 2}[b.dedupe == 0]
		b.dedupeName = e.name("once")
	}},
	{"key of a dedupe", "dedupe.key", 0, func(e *editor, _ *design, b *branch) {
		if b.dedupe > 0 {
			b.dedupe = another(e, b.dedupe, 2, 3)
		}
	}},
	{"rename a dedupe", "roles", afterKill | standing, func(e *editor, _ *design, b *branch) { b.dedupeName = e.name("once") }},

	{"function", "aggregate.into", afterKill, func(e *editor, _ *design, b *branch) {
		if b.function != "" {
			b.function = another(e, b.function, "sum", "max", "count")
		}
	}},
	{"groups", "aggregate.by", 0, func(e *editor, _ *design, b *branch) { b.groups = another(e, b.groups, 1, 3, 7) }},
	{"size", "aggregate.window.size", 0, func(e *editor, _ *design, b *branch) {
		if b.window > 0 {
			b.window = another(e, b.window, 5, 10)
		}
	}},
	{"late", "aggregate.window.late", everyday | standing, func(e *editor, _ *design, b *branch) { b.late = another(e, b.late, 0, 3, 12) }},
	{"idle", "aggregate.window.idle", everyday | afterKill | standing, func(_ *editor, _ *design, b *branch) { b.idle = !b.idle }},
	{"rename an aggregate", "roles", afterKill | standing, func(e *editor, _ *design, b *branch) { b.aggregateName = e.name("sum") }},
	{"filter of totals", "graph", 0, func(_ *editor, _ *design, b *branch) { b.having = b.isTotal() && !b.having }},
}

// drawEdit returns an edit with these marks, and its result, which is allowed.
func (e *editor) drawEdit(old design, marks editMarks, allowed func(design) bool) (edit, design) {
	old.fromEnd = false // It lasts for one run, since another edit may take the position away.
	for {
		ed := pick(e, edits...)
		if marks&afterKill != 0 && e.oneIn(4) { // Mending a script is the most common edit after a kill.
			ed = edits[slices.IndexFunc(edits, func(ed edit) bool { return ed.name == "script" })]
		}
		d := old.clone()
		b := &d.branches[e.IntN(len(d.branches))]
		if b.witness {
			b = new(branch)
		}
		ed.apply(e, &d, b)
		changed := d.file() != old.file() || d.script != old.script
		if ed.is(marks) && (changed || ed.is(noChange)) && allowed(d) {
			return ed, d
		}
	}
}

// hasModel reports whether a design has one right result over so many files, and whether a test can see that it is complete.
func (d design) hasModel(files int) bool {
	switch {
	case d.reading == plainly:
		return true
	case files > 1 && d.has(branch.needsOrder): // Followed files are read in turns.
		return false
	case d.reading == forEver: // A total needs an end, and the last event would wait for a time.
		return d.format == asJSON && !d.has(branch.isTotal) && d.has(func(b branch) bool { return b.witness })
	}
	return true
}

// suitsEarlierRelease reports whether releases up to 0.4.0 give the right result in a first run.
func (d design) suitsEarlierRelease() bool {
	return d.reading == plainly && (d.fork == noFork || d.fork == byMerge || !d.has(branch.needsOrder))
}

// spell returns the text of line n, in two parts. A writer may pause between them.
func (format inputFormat) spell(n int) (head, rest string) {
	f := inputFact(n)
	switch format {
	case asCSV:
		return fmt.Sprintf("%d,%d,%d", f.N, f.K, f.V/10), fmt.Sprintln(f.V % 10)
	case asEvents:
		return fmt.Sprintf("E %d %d\n", f.N, f.K), fmt.Sprintf("  %d\n", f.V)
	}
	return fmt.Sprintf(`{"n":%d,"k":%d,"v":%d}`, f.N, f.K, f.V), "\n"
}
