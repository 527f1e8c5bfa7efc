package systemtest

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
)

// This file adds dedupe, lookup and window steps to the fault scenarios of TestSituations. Each consists of two roles,
// and the model of the second role covers both.

func passThrough(in []modelRow) []modelRow { return in }

// dedupeOps follows each line with a duplicate whose key the jq filter key computes, and then removes the duplicates.
func dedupeOps(key string) []modelOp {
	return []modelOp{
		{name: "repeat", variants: []string{`jq: '., {n: (` + key + `), pad: "repeat"}'`}, apply: passThrough},
		{name: "dedupe", variants: []string{"dedupe: {key: .n}", "dedupe: {key: .n, within: 1h, time: .n}"}, apply: passThrough},
	}
}

// dedupesBeforeTotals reports whether the totals of a run lack the lines of earlier runs, even if the tap delivers those again.
func (s *faultScenario) dedupesBeforeTotals() bool {
	return s.totals && s.dataDir && slices.ContainsFunc(s.job, func(op modelOp) bool { return op.name == "dedupe" })
}

// lookupOps drops the lines whose last digit has a row in the lookup table.
var lookupOps = []modelOp{
	{name: "lookup", apply: passThrough, variants: []string{
		"lookup: {file: table.csv, csv: true, key: .digit, match: '.n % 10', into: row}",
		"lookup: {file: table.jsonl, key: .digit, match: '.n % 10', into: row, refresh: 1s}",
	}},
	{name: "unmatched", variants: []string{`jq: 'select(.row.name != "four") | {n, pad}'`}, apply: func(in []modelRow) []modelRow {
		return slices.DeleteFunc(slices.Clone(in), func(r modelRow) bool { return r.n%10 == 4 })
	}},
}

// windowOps uses n as the event time, and sums the results of several aggregate functions for each 5 s window. If live
// is set, the last window stays open.
func windowOps(live bool) []modelOp {
	const functions = "{all: collect(.n), kinds: 'distinct(.n % 3)', top: 'top(1; .n; .n)', first: 'min_by(.n; .n)', last: 'max_by(.n; .n)', " +
		"one: 'quantile(0.5; 1)'}"
	const row = `jq: '{n: (.window_start | fromdate), pad: ((.all | add) + .kinds + .top[0] + .first + .last + (.one | round))}'`
	apply := func(in []modelRow) (out []modelRow) {
		windows := make(map[int][]int)
		for _, r := range in {
			windows[r.n/5*5] = append(windows[r.n/5*5], r.n)
		}
		for _, start := range slices.Sorted(maps.Keys(windows)) {
			all := windows[start]
			sum, kinds := 0, make(map[int]bool)
			for _, n := range all {
				sum += n
				kinds[n%3] = true
			}
			out = append(out, modelRow{start, strconv.Itoa(sum + len(kinds) + 2*slices.Max(all) + slices.Min(all) + 1)})
		}
		if live {
			return out[:len(out)-1]
		}
		return out
	}
	return []modelOp{
		{name: "window", variants: []string{"aggregate: {window: {size: 5s, time: .n}, into: " + functions + "}"}, apply: passThrough},
		{name: "row", variants: []string{row}, apply: apply, spansRuns: live},
	}
}

// addStatefulOps randomly adds these steps to the scenario's job. It has its own random source, so the rest of the job
// does not depend on it.
func (s *faultScenario) addStatefulOps() {
	rng := rand.New(rand.NewPCG(s.seed, 1))
	// inOrder means that the steps receive all lines in order, and keep their state as long as the tap keeps its position.
	inOrder := s.tap.Ordered && !slices.Contains(slices.Concat(s.rounds...), badLine) && (s.dataDir || !s.tap.Commits)
	switch {
	case s.totals && rng.IntN(2) == 0:
		s.job = append(s.job[:len(s.job)-1], windowOps(false)...)
	case s.tap.Endless && inOrder && rng.IntN(4) > 0:
		s.job = windowOps(true)
	}
	if rng.IntN(4) == 0 {
		s.sh(`printf 'digit,name\n4,four\n' >table.csv; echo '{"digit":4,"name":"four"}' >table.jsonl`)
		s.job = slices.Concat(lookupOps, s.job)
	}
	if rng.IntN(4) == 0 {
		key := ".n"
		if inOrder && s.tap.Resumes { // The first line with that key may have come in an earlier run.
			key = ".n / 2 | floor"
		}
		s.job = slices.Concat(dedupeOps(key), s.job)
	}
}
