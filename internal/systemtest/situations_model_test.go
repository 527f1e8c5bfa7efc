package systemtest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// This file has the reference model for the fault scenarios of TestSituations: what each role computes, and how a sink
// may deviate from that. It does no I/O.

// A modelRow is a line of the input or of any role's output. Upserts use n as the key.
type modelRow struct {
	n   int
	pad string // a JSON value
}

func (r modelRow) String() string { return fmt.Sprintf(`{"n":%d,"pad":%s}`, r.n, r.pad) }

// inputRows is the model's equivalent of inputLines.
func inputRows(first, end int) (rows []modelRow) {
	for n := first; n < end; n++ {
		rows = append(rows, modelRow{n, strconv.Quote(padding(n))})
	}
	return rows
}

// A modelOp is a role of a generated pipeline. It has several implementations in weir, all of which must give the same
// result as apply.
type modelOp struct {
	name     string
	variants []string // the role's YAML keys, for each implementation
	edge     string   // the settings of the incoming edge, if any
	apply    func([]modelRow) []modelRow

	spansRuns bool // a second run continues with its state
}

// perlRole returns the keys of a role that runs the Perl code for each line, with the line's number in $n.
func perlRole(mode, code string) string {
	return fmt.Sprintf(`mode: %s, deadline: 1h, exec: [perl, -ne, '%s']`, mode, perlPrologue+code)
}

const (
	perlPrologue = `BEGIN { $| = 1 } ($n) = /(\d+)/; `
	sumCode      = `$sum{$n % 7} += $n + 1; END { print qq({"n":$_,"pad":$sum{$_}}\n) for sort keys %sum }`
)

var (
	filterOp = modelOp{
		name:     "filter",
		variants: []string{`jq: 'select(.n % 3 != 0)'`, perlRole("each", `print if $n % 3`)},
		apply: func(in []modelRow) []modelRow {
			return slices.DeleteFunc(slices.Clone(in), func(r modelRow) bool { return r.n%3 == 0 })
		},
	}
	doubleOp = modelOp{
		name:     "double",
		variants: []string{`jq: '., {n: (.n + 100000), pad}'`, perlRole("each", `print; s/\d+/$n + 100000/e; print`)},
		apply: func(in []modelRow) (out []modelRow) {
			for _, r := range in {
				out = append(out, r, modelRow{r.n + 100000, r.pad})
			}
			return out
		},
	}
	// foldOp maps many lines to the same key.
	foldOp = modelOp{
		name:     "fold",
		variants: []string{`jq: '{n: (.n % 7), pad}'`, perlRole("each", `s/\d+/$n % 7/e; print`), perlRole("line", `s/\d+/$n % 7/e; print`)},
		apply: func(in []modelRow) (out []modelRow) {
			for _, r := range in {
				out = append(out, modelRow{r.n % 7, r.pad})
			}
			return out
		},
	}
	// numberOp follows foldOp, and counts the lines of each key in the program's memory.
	numberOp = modelOp{
		name:     "number",
		variants: []string{perlRole("line", `printf qq({"n":%d,"pad":0}\n), $n + 7 * $count[$n]++`) + ", procs: 3"},
		edge:     "{by: key, key: json:n}",
		apply: func(in []modelRow) (out []modelRow) {
			counts := make(map[int]int)
			for _, r := range in {
				out = append(out, modelRow{r.n + 7*counts[r.n], "0"})
				counts[r.n]++
			}
			return out
		},
	}
	sumOp = modelOp{
		name: "sum",
		variants: []string{
			`aggregate: {by: {n: '.n % 7'}, into: {pad: 'sum(.n + 1)'}}`,
			perlRole("whole", sumCode),
		},
		apply: func(in []modelRow) (out []modelRow) {
			sums := make(map[int]int)
			for _, r := range in {
				sums[r.n%7] += r.n + 1
			}
			for _, key := range slices.Sorted(maps.Keys(sums)) {
				out = append(out, modelRow{key, strconv.Itoa(sums[key])})
			}
			return out
		},
	}
)

// modelLines returns what a sink holds after one run for each batch of input. Totals normally cover one batch. An
// upsert keeps only one row per key, so its totals must cover all input.
func modelLines(job []modelOp, batches [][]modelRow, upserts bool) (lines []string) {
	if upserts || slices.ContainsFunc(job, func(op modelOp) bool { return op.spansRuns }) {
		batches = [][]modelRow{slices.Concat(batches...)}
	}
	indexes := make(map[int]int) // the index of each key in lines
	for _, rows := range batches {
		for _, op := range job {
			rows = op.apply(rows)
		}
		for _, r := range rows {
			if i, ok := indexes[r.n]; ok && upserts {
				lines[i] = r.String()
				continue
			}
			indexes[r.n] = len(lines)
			lines = append(lines, r.String())
		}
	}
	return lines
}

// An outputTolerance specifies how a sink may deviate from the model. A missing line is never tolerated.
type outputTolerance struct {
	earlier  []string // lines that the sink held when the input started over, and that it may keep
	copies   int      // the allowed number of duplicates of each line
	anyOrder bool
}

func (allowed outputTolerance) compare(got, want []string) error {
	if missing := multisetDifference(want, got); len(missing) > 0 {
		return fmt.Errorf("%d of %d lines are missing, such as %.40s; the sink has %d: %.40q", len(missing), len(want), missing[0], len(got), got[:min(len(got), 7)])
	}
	if surplus := multisetDifference(got, append(slices.Repeat(want, 1+allowed.copies), allowed.earlier...)); len(surplus) > 0 {
		return fmt.Errorf("%d of %d lines are too many, such as %.40s", len(surplus), len(got), surplus[0])
	}
	if !allowed.anyOrder && len(got) == len(want) && !slices.Equal(got, want) {
		return fmt.Errorf("the %d lines are not in order", len(got))
	}
	return nil
}

// multisetDifference returns the lines of a that remain after removing one occurrence for each line of b.
func multisetDifference(a, b []string) (only []string) {
	remaining := make(map[string]int)
	for _, line := range b {
		remaining[line]++
	}
	for _, line := range a {
		remaining[line]--
		if remaining[line] < 0 {
			only = append(only, line)
		}
	}
	return only
}

func TestOutputTolerance(t *testing.T) {
	for _, tc := range []struct {
		allowed outputTolerance
		got     string
		right   bool
	}{
		{outputTolerance{}, "a b", true},
		{outputTolerance{}, "b a", false},
		{outputTolerance{anyOrder: true}, "b a", true},
		{outputTolerance{}, "a b b", false},
		{outputTolerance{copies: 1}, "a b b", true},
		{outputTolerance{copies: 1}, "a b b b", false},
		{outputTolerance{copies: 1, anyOrder: true}, "b b", false},
		{outputTolerance{copies: 1}, "c a b", false},
		{outputTolerance{earlier: []string{"c"}}, "c a b", true},
	} {
		if err := tc.allowed.compare(strings.Fields(tc.got), []string{"a", "b"}); (err == nil) != tc.right {
			t.Errorf("%+v, %q for a b: %v", tc.allowed, tc.got, err)
		}
	}
}
