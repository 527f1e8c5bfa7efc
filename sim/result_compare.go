package sim

import (
	"cmp"
	"fmt"
	"iter"

	"weir/internal/base/exact"
	"weir/sim/internal/check"
	"weir/sim/internal/timeline"
)

// This file compares two runs of the same seed, to show how far a run is reproducible. All functions are pure.

// Difference describes the first differences between two runs of the same scenario and seed. An empty string means that
// there is none. deterministic covers what the seed determines: the schedule of faults, and whether the guarantees
// held. incidental covers what depends on Go's scheduler: which nodes a fault hit, the elections, and the events
// of the history. In weir-sim, the seed determines those too.
func Difference(a, b *Result) (deterministic, incidental string) {
	// Held reports whether weir's guarantees held: the run completed, and no checker found a violation.
	if a.Held() != b.Held() {
		deterministic = fmt.Sprintf("the first run %s, the second %s", heldOrViolated(a), heldOrViolated(b))
	}
	fa, fb := a.Timeline.Faults, b.Timeline.Faults
	for i := range min(len(fa), len(fb)) {
		// The seed determines when a fault starts (From), and which instruction of the scenario causes it (Step). It does not
		// always determine which nodes the fault hits. Their names appear only in the fault's label, Text.
		if fa[i].From != fb[i].From || fa[i].Step != fb[i].Step {
			deterministic = fmt.Sprintf("fault %d: %s at %v, then %s at %v", i+1, fa[i].Step, fa[i].From, fb[i].Step, fb[i].From)
			break
		}
		if incidental == "" && fa[i].Text != fb[i].Text {
			incidental = fmt.Sprintf("at %v: %s, then %s", fa[i].From, fa[i].Text, fb[i].Text)
		}
	}
	if deterministic == "" && len(fa) != len(fb) {
		deterministic = fmt.Sprintf("%d faults, then %d", len(fa), len(fb))
	}
	if incidental == "" {
		incidental = timeline.Difference(&a.Timeline, &b.Timeline)
	}
	events := historyDifference(cmp.Or(a.History, new(check.History)), cmp.Or(b.History, new(check.History)))
	if exact.Enabled {
		return cmp.Or(events, deterministic, incidental), ""
	}
	return deterministic, cmp.Or(incidental, events)
}

// historyDifference describes the first event in which two histories differ.
func historyDifference(a, b *check.History) string {
	nextA, stopA := iter.Pull(a.Entries)
	defer stopA()
	nextB, stopB := iter.Pull(b.Entries)
	defer stopB()
	describe := func(e check.Entry, exists bool) string {
		if !exists {
			return "none"
		}
		return fmt.Sprintf("%s %s at %v s", e.Node, e.Text, e.Seconds)
	}
	for n := 1; ; n++ {
		x, hasX := nextA()
		y, hasY := nextB()
		switch {
		case !hasX && !hasY:
			return ""
		case x != y:
			return fmt.Sprintf("event %d: %s, then %s", n, describe(x, hasX), describe(y, hasY))
		}
	}
}

func heldOrViolated(r *Result) string {
	if r.Held() {
		return "held"
	}
	return "violated"
}
