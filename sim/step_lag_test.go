package sim

import (
	"testing"
	"time"

	"weir/sim/internal/check"
)

// A lone voter stores its term and its vote before it leads, with two syncs each.
func TestLagDelaysTermsAndVotes(t *testing.T) {
	t.Parallel()
	r := Run(Config{Scenario: mustParse(t, "lag", "nodes 1\nrate 1\nlength 12s\nlag all 500ms", Shape{}), Seed: 1})
	checkHeld(t, r)
	for _, e := range r.History.All {
		if e.Kind == check.EventElected {
			if e.At < 3*time.Second {
				t.Errorf("elected at %v, before an entry, a term and a vote could be on disk", e.At)
			}
			return
		}
	}
	t.Error("no leader was elected")
}

func TestNodeExitsWhenItsLogHangs(t *testing.T) {
	t.Parallel()
	for step, want := range map[string]int{"lag all 1m for 8s": 2, "lag all 1m except log for 8s": 1} {
		text := "nodes 1\nrate 1\nlength 12s\nat 2s " + step + "\nat 2100ms pause for 1s"
		r := Run(Config{Scenario: mustParse(t, "hang", text, Shape{}), Seed: 1})
		checkAllAcked(t, r)
		starts := 0
		for _, e := range r.History.All {
			if e.Kind == check.EventStarted {
				starts++
			}
		}
		if starts != want {
			t.Errorf("%s: the node started %d times, want %d", step, starts, want)
		}
	}
}
