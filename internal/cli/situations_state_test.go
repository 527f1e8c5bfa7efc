package cli

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
)

// This file adds dedupe, lookup and windows to the jobs of TestSituations. Each takes two roles, and the second has the model of both.

func unchanged(in []modelRow) []modelRow { return in }

// deduping follows each line by a repeat of the key that a jq filter gives, and removes the repeats.
func deduping(key string) []operation {
	return []operation{
		{name: "repeat", forms: []string{`jq: '., {n: (` + key + `), pad: "repeat"}'`}, apply: unchanged},
		{name: "dedupe", forms: []string{"dedupe: {key: .n}", "dedupe: {key: .n, within: 1h, time: .n}"}, apply: unchanged},
	}
}

// lookingUp drops the lines whose last digit has a row in the table.
var lookingUp = []operation{
	{name: "lookup", apply: unchanged, forms: []string{
		"lookup: {file: table.csv, csv: true, key: .digit, match: '.n % 10', into: row}",
		"lookup: {file: table.jsonl, key: .digit, match: '.n % 10', into: row, refresh: 1s}",
	}},
	{name: "unmatched", forms: []string{`jq: 'select(.row.name != "four") | {n, pad}'`}, apply: func(in []modelRow) []modelRow {
		return slices.DeleteFunc(slices.Clone(in), func(r modelRow) bool { return r.n%10 == 4 })
	}},
}

// windowing takes n for the time, and adds up several functions for each window of 5 s. Live windows leave the last one open.
func windowing(live bool) []operation {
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
	return []operation{
		{name: "window", forms: []string{"aggregate: {window: {size: 5s, time: .n}, into: " + functions + "}"}, apply: unchanged},
		{name: "row", forms: []string{row}, apply: apply, spansRuns: live},
	}
}

// drawState adds these steps to a job. They have dice of their own, so the rest of the job does not depend on them.
func (s *situation) drawState() {
	dice := rand.New(rand.NewPCG(s.seed, 1))
	// The steps get all lines in their order, and keep their state as long as the tap keeps its position.
	inOrder := s.tap.Ordered && !slices.Contains(slices.Concat(s.rounds...), badLine) && (s.dataDir || !s.tap.Commits)
	switch {
	case s.totals && dice.IntN(2) == 0:
		s.job = append(s.job[:len(s.job)-1], windowing(false)...)
	case s.tap.Endless && inOrder && dice.IntN(4) > 0:
		s.job = windowing(true)
	}
	if dice.IntN(4) == 0 {
		s.sh(`printf 'digit,name\n4,four\n' >table.csv; echo '{"digit":4,"name":"four"}' >table.jsonl`)
		s.job = slices.Concat(lookingUp, s.job)
	}
	if dice.IntN(4) == 0 {
		key := ".n"
		if inOrder && s.tap.Resumes { // The first line of that key may have come in an earlier run.
			key = ".n / 2 | floor"
		}
		s.job = slices.Concat(deduping(key), s.job)
	}
}
