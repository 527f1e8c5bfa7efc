package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

// This file has the model of an edited pipeline: what its sinks hold after a history of runs. It is pure, and uses nothing of weir.

// A fact is a line of the input, or of a sink.
type fact struct {
	N     int    `json:"n"` // the line's number, which is also its time in seconds
	K     int    `json:"k"`
	V     int    `json:"v"`
	By    int    `json:"by"` // the version of the program
	Start string `json:"window_start"`
}

func (f fact) String() string {
	if f.N == 0 {
		return fmt.Sprintf("{%s k=%d v=%d}", f.Start, f.K, f.V)
	}
	return fmt.Sprintf("{n=%d k=%d v=%d by=%d}", f.N, f.K, f.V, f.By)
}

func (f fact) key() fact { return fact{K: f.K, Start: f.Start} }

// inputFact returns line n, counted from 1. Its value has two digits.
func inputFact(n int) fact { return fact{N: n, K: n * n % 7, V: 10 + n*37%89} }

// An inputFile is the lines that have been written to a file.
type inputFile struct {
	name  string
	lines []int
	cut   bool // The last line lacks its end: the newline of JSON, the last digit of CSV, or the second line of an event.
}

// A pass is one run, or one batch of input for standing nodes.
type pass struct {
	design design
	input  []inputFile
	killed bool // or stopped by a signal

	fromStart bool
	kept      map[string][]fact // what the tables held before a pass from the start
}

// An outcome is what must hold after a pass.
type outcome struct {
	sinks    map[string][]fact // by target
	either   map[int][]int     // These lines were in flight at a kill, and may have been signed by any of these versions.
	optional map[string][]int  // These lines were in flight at a kill, and only one version gives them to the target.

	continues string            // The pass continues this thing, which an earlier one has given out in part: a window, an event or a row.
	stale     map[string][]fact // These rows of upsert tables would not be there after one run.
}

// A memory is what a pipeline that never forgets knows.
type memory struct {
	outcome
	read     map[string]int  // lines, by file
	halfRead map[string]bool // A plain pass has read the beginning of the file's next line.
	branches map[int]*branchMemory
	all      []fact // that have come to the branches
	inFlight map[int][]design
}

type branchMemory struct {
	deduped []fact        // All these have come to the dedupe.
	passed  []fact        // All these have come to the aggregate.
	open    []fact        // These are in no row yet.
	given   map[fact]bool // the keys of the rows so far
	final   map[fact]bool // the rows of windows that a watermark has closed
}

// outcomeOf returns the outcome of the last pass.
func outcomeOf(history []pass) outcome {
	var m memory
	m.either = make(map[int][]int)
	m.optional = make(map[string][]int)
	for i, p := range history {
		if i == 0 || p.fromStart {
			m.forget(p.kept)
		}
		m.play(p)
	}
	return m.outcome
}

func (m *memory) forget(kept map[string][]fact) {
	m.sinks = make(map[string][]fact)
	for target, rows := range kept {
		m.sinks[target] = slices.Clone(rows)
	}
	clear(m.optional)
	m.read = make(map[string]int)
	m.halfRead = make(map[string]bool)
	m.branches = make(map[int]*branchMemory)
	m.all = nil
	m.inFlight = make(map[int][]design)
}

func (m *memory) play(p pass) {
	d := p.design
	m.continues = ""
	m.stale = make(map[string][]fact)
	if p.killed { // The next pass gets these lines.
		for _, file := range p.input {
			for _, n := range file.lines[m.read[file.name]:] {
				m.inFlight[n] = append(m.inFlight[n], d)
				m.either[n] = append(m.either[n], d.signature())
			}
		}
		return
	}
	lines := m.readNew(p)
	trunk := d.trunk(lines)
	for _, b := range d.branches {
		if m.branches[b.id] == nil {
			m.branches[b.id] = &branchMemory{given: make(map[fact]bool), final: make(map[fact]bool), passed: slices.Clone(m.all)}
		}
		if b.witness {
			m.sinks[b.target] = append(m.sinks[b.target], lines...)
			continue
		}
		m.playBranch(d, b, trunk)
		for n, earlier := range m.inFlight {
			if slices.ContainsFunc(earlier, func(e design) bool { return e.gives(n, b.target) != d.gives(n, b.target) }) {
				m.optional[b.target] = append(m.optional[b.target], n)
			}
		}
	}
	for n := range m.inFlight {
		m.either[n] = append(m.either[n], d.signature())
	}
	clear(m.inFlight)
	m.all = append(m.all, trunk...)
}

// readNew returns the lines that the tap has not yet read.
func (m *memory) readNew(p pass) (lines []fact) {
	d := p.design
	for _, file := range p.input {
		if !d.finds(file.name) {
			continue
		}
		end := len(file.lines)
		if d.reading != plainly && (file.cut || d.format == asEvents) { // Only the next event shows that an event is whole.
			end--
		}
		if end <= m.read[file.name] {
			continue
		}
		if m.halfRead[file.name] && d.reading == plainly {
			m.continues = map[inputFormat]string{asCSV: "a row", asEvents: "an event"}[d.format]
		}
		for _, n := range file.lines[m.read[file.name]:end] {
			lines = append(lines, inputFact(n))
		}
		m.read[file.name] = end
		m.halfRead[file.name] = file.cut && d.reading == plainly && d.format != asJSON
		switch last := &lines[len(lines)-1]; {
		case m.halfRead[file.name] && d.format == asCSV: // The row is read again when it has grown.
			last.V /= 10
			m.read[file.name]--
		case m.halfRead[file.name]:
			last.V = 0
		}
	}
	return lines
}

func (d design) signature() int {
	if d.mode == "" {
		return 0
	}
	return d.argument + d.script
}

func (d design) drops(n int) bool { return d.filter > 0 && n%d.filter == 0 }

func (d design) gives(n int, target string) bool {
	return !d.drops(n) && d.has(func(b branch) bool { return b.target == target })
}

// trunk returns what the filter, the program and the fork make of some lines.
func (d design) trunk(lines []fact) (out []fact) {
	for _, f := range lines {
		if d.drops(f.N) {
			continue
		}
		f.By = d.signature()
		if d.fork != noFork && f.N%3 == 1 {
			f.V += 1000
		}
		out = append(out, f)
	}
	return out
}

func (m *memory) playBranch(d design, b branch, lines []fact) {
	own := m.branches[b.id]
	lines = own.dedupe(b, lines)
	own.passed = append(own.passed, lines...)
	switch {
	case b.function == "":
	case b.store == inUpsertTable: // A row stands for all input.
		closed, _ := b.closeWindows(d, own.passed)
		lines = b.rows(closed)
		if d.reading != plainly && b.window > 0 { // Such a window has one row, so a new table does not get the earlier ones.
			lines = slices.DeleteFunc(lines, func(row fact) bool { return own.final[row] })
			for _, row := range lines {
				own.final[row] = true
			}
		}
		current := b.rows(own.passed)
		for _, row := range m.sinks[b.target] {
			if own.given[row.key()] && !slices.ContainsFunc(current, func(c fact) bool { return c.key() == row.key() }) {
				m.stale[b.target] = append(m.stale[b.target], row)
			}
		}
	default:
		if b.window > 0 && slices.ContainsFunc(lines, func(f fact) bool { return own.given[b.groupOf(f)] }) {
			m.continues = "a window"
		}
		lines, own.open = b.closeWindows(d, append(own.open, lines...))
		lines = b.rows(lines)
	}
	for _, f := range lines {
		own.given[f.key()] = true
		at := slices.IndexFunc(m.sinks[b.target], func(row fact) bool { return row.key() == f.key() })
		if b.store == inUpsertTable && at >= 0 {
			m.sinks[b.target][at] = f
		} else {
			m.sinks[b.target] = append(m.sinks[b.target], f)
		}
	}
}

// dedupe judges by the present key, also against the lines of earlier versions.
func (own *branchMemory) dedupe(b branch, lines []fact) (firsts []fact) {
	if b.dedupe == 0 {
		own.deduped = nil
		return lines
	}
	for _, f := range lines {
		if !slices.ContainsFunc(own.deduped, func(e fact) bool { return e.N/b.dedupe == f.N/b.dedupe }) {
			firsts = append(firsts, f)
		}
		own.deduped = append(own.deduped, f)
	}
	return firsts
}

// closeWindows divides lines, which are in the order of their times, by whether their windows have closed.
func (b branch) closeWindows(d design, lines []fact) (closed, open []fact) {
	if d.reading == plainly || b.window == 0 {
		return lines, nil
	}
	for _, f := range lines {
		if end := (f.N/b.window + 1) * b.window; end <= lines[len(lines)-1].N-b.late {
			closed = append(closed, f)
		} else {
			open = append(open, f)
		}
	}
	return closed, open
}

func (b branch) groupOf(f fact) fact {
	group := fact{K: f.K % b.groups}
	if b.window > 0 {
		group.Start = time.Unix(int64(f.N/b.window*b.window), 0).UTC().Format(time.RFC3339)
	}
	return group
}

// rows returns what the aggregate and its filter make of some lines.
func (b branch) rows(lines []fact) (rows []fact) {
	values := make(map[fact]int)
	for _, f := range lines {
		switch group := b.groupOf(f); b.function {
		case "sum":
			values[group] += f.V
		case "max":
			values[group] = max(values[group], f.V)
		case "count":
			values[group]++
		}
	}
	for _, row := range slices.SortedFunc(maps.Keys(values), compareFacts) {
		row.V = values[row]
		if !b.having || row.V%2 == 0 {
			rows = append(rows, row)
		}
	}
	return rows
}

func compareFacts(a, b fact) int {
	return cmp.Or(cmp.Compare(a.Start, b.Start), a.N-b.N, a.K-b.K, a.V-b.V, a.By-b.By)
}

// differs returns how the sinks of a design differ from the outcome, or nil.
func (o outcome) differs(d design, stored map[string][]fact) error {
	for _, b := range d.branches {
		got := o.comparable(b, stored[b.target])
		want := o.comparable(b, o.sinks[b.target])
		missing, surplus := linesBeyond(want, got), linesBeyond(got, want)
		if len(missing)+len(surplus) > 0 {
			return fmt.Errorf("%s (%s) should have %d rows. It lacks %d: %v, and has %d too many: %v",
				b.target, b.store, len(want), len(missing), missing[:min(len(missing), 8)], len(surplus), surplus[:min(len(surplus), 8)])
		}
		if b.store == inOrderedFile && b.function == "" && !slices.Equal(got, want) {
			return fmt.Errorf("%s is out of order: %v", b.target, got)
		}
	}
	return nil
}

// lacks is differs where lines may have come twice. It leaves out the totals, which then have more.
func (o outcome) lacks(d design, stored map[string][]fact) error {
	for _, b := range d.branches {
		if missing := linesBeyond(o.comparable(b, o.sinks[b.target]), o.comparable(b, stored[b.target])); len(missing) > 0 && b.function == "" {
			return fmt.Errorf("%s (%s) lacks %v", b.target, b.store, missing)
		}
	}
	return nil
}

// comparable spells rows without what a kill has left open.
func (o outcome) comparable(b branch, rows []fact) (lines []string) {
	optional := slices.Clone(o.optional[b.target])
	for _, f := range rows {
		if at := slices.Index(optional, f.N); at >= 0 {
			optional = slices.Delete(optional, at, at+1) // A second copy is too many.
			continue
		}
		if slices.Contains(o.either[f.N], f.By) {
			f.By = -1
		}
		lines = append(lines, f.String())
	}
	return lines
}

func TestOutcomeOf(t *testing.T) {
	upTo := func(last int, cut bool) []inputFile {
		return []inputFile{{firstInput, []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11}[:last], cut}}
	}
	counting := func(r reading, window int, in store, filter int) design {
		return design{format: asJSON, reading: r, filter: filter, branches: []branch{{function: "count", groups: 1, window: window, store: in}}}
	}
	for name, tc := range map[string]struct {
		first, second design
		cut           bool
		want          string // the counts in the sink, and what the second run continues
	}{
		"a file gets a total of each run":        {counting(plainly, 0, inFile, 0), counting(plainly, 0, inFile, 0), false, "[7 4] "},
		"an upsert has the total of all":         {counting(plainly, 0, inUpsertTable, 0), counting(plainly, 0, inUpsertTable, 0), false, "[11] "},
		"a filter applies to new lines":          {counting(plainly, 0, inUpsertTable, 0), counting(plainly, 0, inUpsertTable, 4), false, "[10] "},
		"a plain run splits a window":            {counting(plainly, 5, inFile, 0), counting(plainly, 5, inFile, 0), false, "[4 3 2 2] a window"},
		"until: end keeps a window open":         {counting(untilEnd, 5, inFile, 0), counting(untilEnd, 5, inFile, 0), false, "[4 5] "},
		"until: end waits for the end of a line": {counting(untilEnd, 0, inFile, 0), counting(untilEnd, 0, inFile, 0), true, "[6 5] "},
	} {
		o := outcomeOf([]pass{{design: tc.first, input: upTo(7, tc.cut)}, {design: tc.second, input: upTo(11, false)}})
		var counts []int
		for _, row := range o.sinks[""] {
			counts = append(counts, row.V)
		}
		if got := fmt.Sprintf("%v %s", counts, o.continues); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
