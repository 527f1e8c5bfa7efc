package simmodel

// This file reduces the faults of a failing simulation to those that cause the failure, by delta debugging (Zeller
// and Hildebrandt, Simplifying and Isolating Failure-Inducing Input, 2002). The caller runs the simulations.
//
// Removing any fault changes all later interleavings, so a failure may vanish although its cause remains. The search
// therefore has rounds, and each round tries the candidates in an interleaving that they have not had yet.

import (
	"slices"
	"strings"
)

// ShrinkAttempts is how many interleavings a list of faults must survive to count as harmless.
const ShrinkAttempts = 4

// ShrinkResult is the outcome of a search.
type ShrinkResult struct {
	Faults []string // the shortest list that has failed, in the original order
	Runs   int
	// Minimal means that without any one of Faults, the rest has survived all ShrinkAttempts. Otherwise the runs were used up.
	Minimal bool
}

// ShrinkFaults shortens a list of faults that is known to fail, with at most maxRuns calls of fails. That function runs a
// candidate; attempt counts its earlier runs. Each candidate that fails becomes the new result.
func ShrinkFaults(faults []string, maxRuns int, fails func(candidate []string, attempt int) bool) ShrinkResult {
	s := shrinker{ShrinkResult: ShrinkResult{Faults: faults, Minimal: true}, maxRuns: maxRuns, fails: fails, survived: make(map[string]int)}
	for round := 1; round <= ShrinkAttempts; round++ {
		for size := len(s.Faults); size > 1; size = (min(size, len(s.Faults)) + 1) / 2 {
			s.removeChunks(size, round)
		}
		for s.removeChunks(1, round) {
		}
	}
	return s.ShrinkResult
}

type shrinker struct {
	ShrinkResult
	maxRuns  int
	fails    func([]string, int) bool
	survived map[string]int // by the text of a candidate: its runs so far
}

// removeChunks tries to remove each chunk of size consecutive faults, and reports whether it has removed any. The last
// chunk goes first, because removing the faults that follow a violation does not change the run up to it.
func (s *shrinker) removeChunks(size, attempts int) (removed bool) {
	for end := len(s.Faults); end > 0; end -= size {
		candidate := slices.Concat(s.Faults[:max(end-size, 0)], s.Faults[end:])
		if s.failsWithin(candidate, attempts) {
			s.Faults, removed = candidate, true
		}
	}
	return removed
}

// failsWithin runs a candidate until it fails, or has survived the given number of attempts in all.
func (s *shrinker) failsWithin(candidate []string, attempts int) bool {
	for key := strings.Join(candidate, "\n"); s.survived[key] < attempts; s.survived[key]++ {
		if s.Runs >= s.maxRuns {
			s.Minimal = false
			return false
		}
		s.Runs++
		if s.fails(candidate, s.survived[key]) {
			return true
		}
	}
	return false
}
