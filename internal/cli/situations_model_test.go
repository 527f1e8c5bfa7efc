package cli

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// This file has the model of TestSituations: what each role computes, and how a sink may differ from it. It is pure.

// A modelRow is a line, of the input or of any role. An upsert goes by n.
type modelRow struct {
	n   int
	pad string // JSON
}

func (r modelRow) String() string { return fmt.Sprintf(`{"n":%d,"pad":%s}`, r.n, r.pad) }

// inputRows is the model of inputLines.
func inputRows(first, end int) (rows []modelRow) {
	for n := first; n < end; n++ {
		rows = append(rows, modelRow{n, strconv.Quote(padding(n))})
	}
	return rows
}

// An operation is a role, in the forms that must give the same result.
type operation struct {
	name  string
	forms []string // the keys of the role
	edge  string   // the settings of the edge to it; "": none
	apply func([]modelRow) []modelRow

	spansRuns bool // A second run continues its state.
}

// perlRole runs code for each line, with the line's number in $n.
func perlRole(mode, code string) string {
	return fmt.Sprintf(`mode: %s, deadline: 1h, exec: [perl, -ne, 'BEGIN { $| = 1 } ($n) = /(\d+)/; %s']`, mode, code)
}

var (
	filtering = operation{
		name:  "filter",
		forms: []string{`jq: 'select(.n % 3 != 0)'`, perlRole("each", `print if $n % 3`)},
		apply: func(in []modelRow) []modelRow {
			return slices.DeleteFunc(slices.Clone(in), func(r modelRow) bool { return r.n%3 == 0 })
		},
	}
	doubling = operation{
		name:  "double",
		forms: []string{`jq: '., {n: (.n + 100000), pad}'`, perlRole("each", `print; s/\d+/$n + 100000/e; print`)},
		apply: func(in []modelRow) (out []modelRow) {
			for _, r := range in {
				out = append(out, r, modelRow{r.n + 100000, r.pad})
			}
			return out
		},
	}
	// folding gives many lines the same key.
	folding = operation{
		name:  "fold",
		forms: []string{`jq: '{n: (.n % 7), pad}'`, perlRole("each", `s/\d+/$n % 7/e; print`), perlRole("line", `s/\d+/$n % 7/e; print`)},
		apply: func(in []modelRow) (out []modelRow) {
			for _, r := range in {
				out = append(out, modelRow{r.n % 7, r.pad})
			}
			return out
		},
	}
	// numbering follows folding. It counts the lines of each key in its memory.
	numbering = operation{
		name:  "number",
		forms: []string{perlRole("line", `printf qq({"n":%d,"pad":0}\n), $n + 7 * $count[$n]++`) + ", procs: 3"},
		edge:  "{by: key, key: json:n}",
		apply: func(in []modelRow) (out []modelRow) {
			counts := make(map[int]int)
			for _, r := range in {
				out = append(out, modelRow{r.n + 7*counts[r.n], "0"})
				counts[r.n]++
			}
			return out
		},
	}
	summing = operation{
		name: "sum",
		forms: []string{
			`aggregate: {by: {n: '.n % 7'}, into: {pad: 'sum(.n + 1)'}}`,
			perlRole("whole", `$sum{$n % 7} += $n + 1; END { print qq({"n":$_,"pad":$sum{$_}}\n) for sort keys %sum }`),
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

// modelLines returns what a sink holds after a run for each batch of input. Totals are those of each batch, but an upsert keeps only
// one row of a key, which must stand for all input.
func modelLines(job []operation, batches [][]modelRow, upserts bool) (lines []string) {
	if upserts || slices.ContainsFunc(job, func(op operation) bool { return op.spansRuns }) {
		batches = [][]modelRow{slices.Concat(batches...)}
	}
	places := make(map[int]int) // of each key in lines
	for _, rows := range batches {
		for _, op := range job {
			rows = op.apply(rows)
		}
		for _, r := range rows {
			if at, ok := places[r.n]; ok && upserts {
				lines[at] = r.String()
				continue
			}
			places[r.n] = len(lines)
			lines = append(lines, r.String())
		}
	}
	return lines
}

// A tolerance says how a sink may differ from the model. No line may ever be missing.
type tolerance struct {
	earlier  []string // The sink held these lines when the input started over, and may keep them.
	copies   int      // Each line may have so many duplicates.
	anyOrder bool
}

func (allowed tolerance) compare(got, want []string) error {
	if missing := linesBeyond(want, got); len(missing) > 0 {
		return fmt.Errorf("%d of %d lines are missing, such as %.40s; the sink has %d: %.40q", len(missing), len(want), missing[0], len(got), got[:min(len(got), 7)])
	}
	if surplus := linesBeyond(got, append(slices.Repeat(want, 1+allowed.copies), allowed.earlier...)); len(surplus) > 0 {
		return fmt.Errorf("%d of %d lines are too many, such as %.40s", len(surplus), len(got), surplus[0])
	}
	if !allowed.anyOrder && len(got) == len(want) && !slices.Equal(got, want) {
		return fmt.Errorf("the %d lines are not in order", len(got))
	}
	return nil
}

// linesBeyond returns the lines of a that b has less often.
func linesBeyond(a, b []string) (only []string) {
	left := make(map[string]int)
	for _, line := range b {
		left[line]++
	}
	for _, line := range a {
		left[line]--
		if left[line] < 0 {
			only = append(only, line)
		}
	}
	return only
}

func TestTolerance(t *testing.T) {
	for _, tc := range []struct {
		allowed tolerance
		got     string
		right   bool
	}{
		{tolerance{}, "a b", true},
		{tolerance{}, "b a", false},
		{tolerance{anyOrder: true}, "b a", true},
		{tolerance{}, "a b b", false},
		{tolerance{copies: 1}, "a b b", true},
		{tolerance{copies: 1}, "a b b b", false},
		{tolerance{copies: 1, anyOrder: true}, "b b", false},
		{tolerance{copies: 1}, "c a b", false},
		{tolerance{earlier: []string{"c"}}, "c a b", true},
	} {
		if err := tc.allowed.compare(strings.Fields(tc.got), []string{"a", "b"}); (err == nil) != tc.right {
			t.Errorf("%+v, %q for a b: %v", tc.allowed, tc.got, err)
		}
	}
}
