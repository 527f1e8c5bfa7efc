package simmodel

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// A failure needs a few random faults together, and shows only in one of the attempts.
func TestFindsTheCauseWithinTheBudget(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		var faults, cause []string
		for i := range r.IntN(40) {
			faults = append(faults, fmt.Sprint(i))
			if r.IntN(10) == 0 {
				cause = append(cause, faults[i])
			}
		}
		hasCause := func(candidate []string) bool {
			return !slices.ContainsFunc(cause, func(f string) bool { return !slices.Contains(candidate, f) })
		}
		failingAttempt, runs := r.IntN(ShrinkAttempts), 0
		fails := func(candidate []string, attempt int) bool {
			runs++
			return hasCause(candidate) && attempt == failingAttempt
		}
		got := ShrinkFaults(faults, 1000, fails)
		if !slices.Equal(got.Faults, cause) || !got.Minimal || got.Runs != runs {
			t.Fatalf("seed %d: got %+v after %d runs, want %v", seed, got, runs, cause)
		}
		if runs == 0 {
			continue
		}
		budget := r.IntN(runs)
		runs = 0
		if got = ShrinkFaults(faults, budget, fails); runs != budget || got.Minimal || !hasCause(got.Faults) {
			t.Fatalf("seed %d: got %+v after %d runs, want %d runs and a list with %v", seed, got, runs, budget, cause)
		}
	}
}
