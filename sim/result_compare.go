package sim

import "fmt"

// This file compares two runs of the same seed, to show how far a run is reproducible. All functions are pure.

// Difference describes the first differences between two runs of the same scenario and seed. An empty string means that
// there is none. deterministic covers what the seed determines: the schedule of faults, and whether the guarantees
// held. incidental covers what depends on Go's scheduler: which nodes a fault hit, the elections, and the flow of
// records.
func Difference(a, b *Result) (deterministic, incidental string) {
	// Held is true if a run has completed without violating a guarantee.
	if a.Held() != b.Held() {
		deterministic = fmt.Sprintf("the first run %s, the second %s", outcomeWord(a), outcomeWord(b))
	}
	fa, fb := a.Timeline.Faults, b.Timeline.Faults
	for i := range min(len(fa), len(fb)) {
		// From is a fault's start time. Step is the text of the scenario's instruction for the fault, and Text is that
		// instruction with the nodes that it actually hit.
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
		incidental = progressDifference(&a.Timeline, &b.Timeline)
	}
	return deterministic, incidental
}

// progressDifference describes the first difference in the elections, or else in the numbers of acked records.
func progressDifference(a, b *Timeline) string {
	for i := range min(len(a.Elections), len(b.Elections)) {
		if x, y := a.Elections[i], b.Elections[i]; x != y {
			return fmt.Sprintf("election %d: %s in term %d at %v, then %s in term %d at %v",
				i+1, x.Leader, x.Term, x.At, y.Leader, y.Term, y.At)
		}
	}
	if len(a.Elections) != len(b.Elections) {
		return fmt.Sprintf("%d elections, then %d", len(a.Elections), len(b.Elections))
	}
	for i := range min(len(a.Samples), len(b.Samples)) {
		if x, y := a.Samples[i], b.Samples[i]; x.Acked != y.Acked {
			return fmt.Sprintf("at %v: %d records acked, then %d", x.At, x.Acked, y.Acked)
		}
	}
	return ""
}

func outcomeWord(r *Result) string {
	if r.Held() {
		return "held"
	}
	return "violated"
}
