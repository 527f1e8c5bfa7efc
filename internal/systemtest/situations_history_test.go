package systemtest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

// This file has the reference model for the edit scenarios of TestSituations. It predicts what the sinks of a pipeline
// hold after a history of runs and edits. It does no I/O and uses no code of weir.

// A dataRow is a line of the input or of a sink.
type dataRow struct {
	N     int    `json:"n"` // the line number, which is also its event time in seconds
	K     int    `json:"k"`
	V     int    `json:"v"`
	By    int    `json:"by"` // the signature of the program version that processed it
	Start string `json:"window_start"`
}

func (f dataRow) String() string {
	if f.N == 0 {
		return fmt.Sprintf("{%s k=%d v=%d}", f.Start, f.K, f.V)
	}
	return fmt.Sprintf("{n=%d k=%d v=%d by=%d}", f.N, f.K, f.V, f.By)
}

func (f dataRow) key() dataRow { return dataRow{K: f.K, Start: f.Start} }

// inputDataRow returns input line n, counting from 1. Its value has two digits.
func inputDataRow(n int) dataRow { return dataRow{N: n, K: n * n % 7, V: 10 + n*37%89} }

// An inputFile lists the numbers of the lines that have been written to a file.
type inputFile struct {
	name    string
	lines   []int
	partial bool // the last line lacks its end: the newline in JSON, the last digit in CSV, or an event's second line
}

// A runPass is one run, or one batch of input for long-running nodes.
type runPass struct {
	design pipelineDesign
	input  []inputFile
	killed bool // or terminated by a signal

	fromStart bool
	tableRows map[string][]dataRow // what the tables held before a pass with --from-start
}

// An expectedOutcome describes what must be true after a pass.
type expectedOutcome struct {
	sinks      map[string][]dataRow // keyed by target
	signatures map[int][]int        // for each line in flight at a kill, the program versions that may have processed it
	optional   map[string][]int     // lines in flight at a kill that only some versions deliver to the target

	continues string               // "a window", "an event" or "a row", if the pass continues one that was partly emitted
	stale     map[string][]dataRow // rows of upsert tables that a single run over all input would not produce
}

// An editModel is the state of an ideal pipeline that retains everything that it has ever seen.
type editModel struct {
	expectedOutcome
	read     map[string]int  // lines read, by file name
	halfRead map[string]bool // a readOnce pass has read the start of the file's next line
	branches map[int]*branchModel
	all      []dataRow // every line that has reached the branches
	inFlight map[int][]pipelineDesign
}

type branchModel struct {
	deduped []dataRow        // every line that has reached the dedupe
	passed  []dataRow        // every line that has reached the aggregate
	open    []dataRow        // lines that are not part of any emitted row yet
	emitted map[dataRow]bool // the keys of the rows emitted so far
	final   map[dataRow]bool // the rows of windows that a watermark has closed
}

// predictOutcome replays history in the model and returns the outcome of its last pass.
func predictOutcome(history []runPass) expectedOutcome {
	var m editModel
	m.signatures = make(map[int][]int)
	m.optional = make(map[string][]int)
	for i, p := range history {
		if i == 0 || p.fromStart {
			m.reset(p.tableRows)
		}
		m.applyPass(p)
	}
	return m.expectedOutcome
}

func (m *editModel) reset(tableRows map[string][]dataRow) {
	m.sinks = make(map[string][]dataRow)
	for target, rows := range tableRows {
		m.sinks[target] = slices.Clone(rows)
	}
	clear(m.optional)
	m.read = make(map[string]int)
	m.halfRead = make(map[string]bool)
	m.branches = make(map[int]*branchModel)
	m.all = nil
	m.inFlight = make(map[int][]pipelineDesign)
}

func (m *editModel) applyPass(p runPass) {
	d := p.design
	m.continues = ""
	m.stale = make(map[string][]dataRow)
	if p.killed { // The next pass processes these lines.
		for _, file := range p.input {
			for _, n := range file.lines[m.read[file.name]:] {
				m.inFlight[n] = append(m.inFlight[n], d)
				m.signatures[n] = append(m.signatures[n], d.signature())
			}
		}
		return
	}
	lines := m.readNew(p)
	trunk := d.applyTrunk(lines)
	for _, b := range d.branches {
		if m.branches[b.id] == nil {
			m.branches[b.id] = &branchModel{emitted: make(map[dataRow]bool), final: make(map[dataRow]bool), passed: slices.Clone(m.all)}
		}
		if b.isProbe {
			m.sinks[b.target] = append(m.sinks[b.target], lines...)
			continue
		}
		m.applyBranch(d, b, trunk)
		for n, earlier := range m.inFlight {
			if slices.ContainsFunc(earlier, func(e pipelineDesign) bool { return e.delivers(n, b.target) != d.delivers(n, b.target) }) {
				m.optional[b.target] = append(m.optional[b.target], n)
			}
		}
	}
	for n := range m.inFlight {
		m.signatures[n] = append(m.signatures[n], d.signature())
	}
	clear(m.inFlight)
	m.all = append(m.all, trunk...)
}

// readNew returns the lines that the tap has not read yet, and marks them as read.
func (m *editModel) readNew(p runPass) (lines []dataRow) {
	d := p.design
	for _, file := range p.input {
		if !d.readsFile(file.name) {
			continue
		}
		end := len(file.lines)
		if d.readMode != readOnce && (file.partial || d.format == asEvents) { // Only the start of the next event shows that an event is complete.
			end--
		}
		if end <= m.read[file.name] {
			continue
		}
		if m.halfRead[file.name] && d.readMode == readOnce {
			m.continues = map[inputFormat]string{asCSV: "a row", asEvents: "an event"}[d.format]
		}
		for _, n := range file.lines[m.read[file.name]:end] {
			lines = append(lines, inputDataRow(n))
		}
		m.read[file.name] = end
		m.halfRead[file.name] = file.partial && d.readMode == readOnce && d.format != asJSON
		switch last := &lines[len(lines)-1]; {
		case m.halfRead[file.name] && d.format == asCSV: // The row is read again once it has grown.
			last.V /= 10
			m.read[file.name]--
		case m.halfRead[file.name]:
			last.V = 0
		}
	}
	return lines
}

func (d pipelineDesign) signature() int {
	if d.mode == "" {
		return 0
	}
	return d.argument + d.script
}

func (d pipelineDesign) drops(n int) bool { return d.filter > 0 && n%d.filter == 0 }

func (d pipelineDesign) delivers(n int, target string) bool {
	return !d.drops(n) && d.hasBranch(func(b sinkBranch) bool { return b.target == target })
}

// applyTrunk returns what the filter, the program and the fork produce from lines.
func (d pipelineDesign) applyTrunk(lines []dataRow) (out []dataRow) {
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

func (m *editModel) applyBranch(d pipelineDesign, b sinkBranch, lines []dataRow) {
	state := m.branches[b.id]
	lines = state.dedupe(b, lines)
	state.passed = append(state.passed, lines...)
	switch {
	case b.function == "":
	case b.store == inUpsertTable: // An upserted row covers all input so far.
		closed, _ := b.closeWindows(d, state.passed)
		lines = b.aggregate(closed)
		if d.readMode != readOnce && b.window > 0 { // A live window emits its row once, so a new table does not get the earlier rows.
			lines = slices.DeleteFunc(lines, func(row dataRow) bool { return state.final[row] })
			for _, row := range lines {
				state.final[row] = true
			}
		}
		current := b.aggregate(state.passed)
		for _, row := range m.sinks[b.target] {
			if state.emitted[row.key()] && !slices.ContainsFunc(current, func(c dataRow) bool { return c.key() == row.key() }) {
				m.stale[b.target] = append(m.stale[b.target], row)
			}
		}
	default:
		if b.window > 0 && slices.ContainsFunc(lines, func(f dataRow) bool { return state.emitted[b.groupOf(f)] }) {
			m.continues = "a window"
		}
		lines, state.open = b.closeWindows(d, append(state.open, lines...))
		lines = b.aggregate(lines)
	}
	for _, f := range lines {
		state.emitted[f.key()] = true
		i := slices.IndexFunc(m.sinks[b.target], func(row dataRow) bool { return row.key() == f.key() })
		if b.store == inUpsertTable && i >= 0 {
			m.sinks[b.target][i] = f
		} else {
			m.sinks[b.target] = append(m.sinks[b.target], f)
		}
	}
}

// dedupe drops repeated lines. It uses the current key, even for the lines that earlier versions have seen.
func (m *branchModel) dedupe(b sinkBranch, lines []dataRow) (firsts []dataRow) {
	if b.dedupe == 0 {
		m.deduped = nil
		return lines
	}
	for _, f := range lines {
		if !slices.ContainsFunc(m.deduped, func(e dataRow) bool { return e.N/b.dedupe == f.N/b.dedupe }) {
			firsts = append(firsts, f)
		}
		m.deduped = append(m.deduped, f)
	}
	return firsts
}

// closeWindows partitions lines, which are ordered by time, by whether their windows have closed.
func (b sinkBranch) closeWindows(d pipelineDesign, lines []dataRow) (closed, open []dataRow) {
	if d.readMode == readOnce || b.window == 0 {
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

func (b sinkBranch) groupOf(f dataRow) dataRow {
	group := dataRow{K: f.K % b.groups}
	if b.window > 0 {
		group.Start = time.Unix(int64(f.N/b.window*b.window), 0).UTC().Format(time.RFC3339)
	}
	return group
}

// aggregate returns the rows that the branch's aggregate and its filter produce from lines.
func (b sinkBranch) aggregate(lines []dataRow) (rows []dataRow) {
	values := make(map[dataRow]int)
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
	for _, row := range slices.SortedFunc(maps.Keys(values), compareDataRows) {
		row.V = values[row]
		if !b.having || row.V%2 == 0 {
			rows = append(rows, row)
		}
	}
	return rows
}

func compareDataRows(a, b dataRow) int {
	return cmp.Or(cmp.Compare(a.Start, b.Start), a.N-b.N, a.K-b.K, a.V-b.V, a.By-b.By)
}

// checkEqual returns an error that describes how the stored rows differ from o, or nil.
func (o expectedOutcome) checkEqual(d pipelineDesign, stored map[string][]dataRow) error {
	for _, b := range d.branches {
		got := o.normalize(b, stored[b.target])
		want := o.normalize(b, o.sinks[b.target])
		missing, surplus := multisetDifference(want, got), multisetDifference(got, want)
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

// checkNoneMissing is like checkEqual, but tolerates duplicates. It ignores aggregates, which duplicates would inflate.
func (o expectedOutcome) checkNoneMissing(d pipelineDesign, stored map[string][]dataRow) error {
	for _, b := range d.branches {
		if missing := multisetDifference(o.normalize(b, o.sinks[b.target]), o.normalize(b, stored[b.target])); len(missing) > 0 && b.function == "" {
			return fmt.Errorf("%s (%s) lacks %v", b.target, b.store, missing)
		}
	}
	return nil
}

// normalize formats rows for comparison, and masks whatever a kill has left undetermined.
func (o expectedOutcome) normalize(b sinkBranch, rows []dataRow) (lines []string) {
	optional := slices.Clone(o.optional[b.target])
	for _, f := range rows {
		if i := slices.Index(optional, f.N); i >= 0 {
			optional = slices.Delete(optional, i, i+1) // A second copy is still an error.
			continue
		}
		if slices.Contains(o.signatures[f.N], f.By) {
			f.By = -1
		}
		lines = append(lines, f.String())
	}
	return lines
}

func TestPredictOutcome(t *testing.T) {
	upTo := func(last int, partial bool) []inputFile {
		return []inputFile{{firstInput, []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11}[:last], partial}}
	}
	counting := func(r tapReadMode, window int, in storeKind, filter int) pipelineDesign {
		return pipelineDesign{format: asJSON, readMode: r, filter: filter, branches: []sinkBranch{{function: "count", groups: 1, window: window, store: in}}}
	}
	for name, tc := range map[string]struct {
		first, second pipelineDesign
		partial       bool
		want          string // the counts in the sink, followed by what the second run continues
	}{
		"a file gets a total of each run":        {counting(readOnce, 0, inFile, 0), counting(readOnce, 0, inFile, 0), false, "[7 4] "},
		"an upsert has the total of all":         {counting(readOnce, 0, inUpsertTable, 0), counting(readOnce, 0, inUpsertTable, 0), false, "[11] "},
		"a filter applies to new lines":          {counting(readOnce, 0, inUpsertTable, 0), counting(readOnce, 0, inUpsertTable, 4), false, "[10] "},
		"a plain run splits a window":            {counting(readOnce, 5, inFile, 0), counting(readOnce, 5, inFile, 0), false, "[4 3 2 2] a window"},
		"until: end keeps a window open":         {counting(followToEnd, 5, inFile, 0), counting(followToEnd, 5, inFile, 0), false, "[4 5] "},
		"until: end waits for the end of a line": {counting(followToEnd, 0, inFile, 0), counting(followToEnd, 0, inFile, 0), true, "[6 5] "},
	} {
		o := predictOutcome([]runPass{{design: tc.first, input: upTo(7, tc.partial)}, {design: tc.second, input: upTo(11, false)}})
		var counts []int
		for _, row := range o.sinks[""] {
			counts = append(counts, row.V)
		}
		if got := fmt.Sprintf("%v %s", counts, o.continues); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
