package sim

import (
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/sim/internal/check"
	"weir/sim/internal/simmodel"
	"weir/sim/internal/timeline"
)

// The parts of a scenario parse to the same steps, with the same random choices.
func TestSplitKeepsTheSteps(t *testing.T) {
	var all []Scenario
	for _, b := range Builtins() {
		if b.Lacks == "" {
			all = append(all, mustBuiltin(t, b.Name))
		}
	}
	for seed := range uint64(30) {
		all = append(all, mustChaos(t, LevelHigh, seed, 0))
	}
	stepHashes := func(s Scenario) (hashes []uint64) {
		for _, st := range s.steps {
			hashes = append(hashes, st.randomBits(1))
		}
		slices.Sort(hashes)
		return hashes
	}
	for _, s := range all {
		setup, faults := s.Split()
		joined := setup + strings.Join(faults, "")
		if !slices.Equal(stepHashes(mustParse(t, s.Name, joined, Shape{})), stepHashes(s)) {
			t.Errorf("got\n%s\nwant the steps of\n%s", joined, s.text)
		}
	}
}

func TestRemovingAStepKeepsLaterVictims(t *testing.T) {
	t.Parallel()
	const text = "nodes 4\nrate 1\nlength 1s\nevery 100ms from 200ms duplicate 1% on random all for 50ms\n"
	victims := func(text string) []timeline.Span {
		return Run(Config{Scenario: mustParse(t, "victims", text, Shape{}), Seed: 1}).Timeline.Faults
	}
	if got, want := victims(text), victims("loss 1%\n" + text)[1:]; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestDifferenceCoversEveryEvent(t *testing.T) {
	runOf := func(records ...uint64) *Result {
		h := new(check.History)
		for _, n := range records {
			h.Add(check.Event{Kind: check.EventRead, Node: "a", Record: n})
		}
		return &Result{History: h}
	}
	for want, other := range map[string]*Result{
		"": runOf(1, 2),
		"event 2: a reads record 0:2 at 0 s, then a reads record 0:3 at 0 s": runOf(1, 3),
		"event 2: a reads record 0:2 at 0 s, then none":                      runOf(1),
	} {
		if _, got := Difference(runOf(1, 2), other); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// unrelatedFaults hide the faults that trigger a planted bug among 16 others.
const unrelatedFaults = `
loss 1%
duplicate 5%
every 1s from 1100ms slow random worker 2x for 300ms
every 1s from 1300ms freeze random bare for 200ms
every 2s from 1700ms busy random worker for 200ms
at 5200ms restart random worker
`

func TestPlantedBugsShrink(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, name := range []string{"epoch for generation", "a sink forgets at its restart", "a second run that reads all again"} {
		t.Run(name, func(t *testing.T) {
			bug := plantedBugs[slices.IndexFunc(plantedBugs, func(b plantedBug) bool { return b.name == name })]
			s := plantedScenario(t, bug.scenario+unrelatedFaults)
			setup, faults := s.Split()
			fails := func(candidate []string, _ int) bool {
				r := Run(Config{Scenario: plantedScenario(t, setup+strings.Join(candidate, "")), Seed: 1, injectBug: bug.plant})
				return slices.ContainsFunc(r.Violations, func(v check.Violation) bool { return v.Rule == bug.rule })
			}
			got := simmodel.ShrinkFaults(faults, 100, fails)
			t.Logf("%d faults shrank in %d runs to %q", len(faults), got.Runs, got.Faults)
			if len(faults) < 15 || len(got.Faults) == 0 || len(got.Faults) > 3 {
				t.Error("want at least 15 faults before, and 1 to 3 after")
			}
		})
	}
}
