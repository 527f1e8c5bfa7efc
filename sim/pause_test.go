package sim

import (
	"testing"
	"time"

	"weir/internal/tier"
	"weir/sim/internal/check"
)

// A paused sink writes nothing for 3 s, the taps stop soon after it, and no record is lost. A pause that is requested
// while there is no leader takes effect under the next one.
func TestPauseStopsRoleAndLosesNothing(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	r := Run(Config{Scenario: mustBuiltin(t, "pause"), Seed: 1})
	checkAllAcked(t, r)
	requested, paused, resumed := make(map[string]time.Duration), make(map[string]time.Duration), make(map[string]time.Duration)
	var electedAt, lastRead, lastWrite time.Duration
	for _, e := range r.History.All {
		switch e.Kind {
		case check.EventPauseAsked:
			requested[e.Text] = e.At
		case check.EventPaused:
			paused[e.Text] = e.At
		case check.EventResumed:
			resumed[e.Text] = e.At
		case check.EventElected:
			electedAt = e.At
		case check.EventRead:
			if resumed["sink"] == 0 {
				lastRead = e.At
			}
		case check.EventSunk:
			if paused["sink"] > 0 && resumed["sink"] == 0 {
				lastWrite = e.At
			}
		}
	}
	if lastWrite > paused["sink"]+check.DeliveryMax || resumed["sink"]-lastRead < time.Second {
		t.Errorf("sink paused at %v until %v: it wrote until %v, the tap read until %v", paused["sink"], resumed["sink"], lastWrite, lastRead)
	}
	if paused["work"] < electedAt || paused["work"] > electedAt+time.Second || requested["work"] > electedAt {
		t.Errorf("work: asked %v, led %v, paused %v", requested["work"], electedAt, paused["work"])
	}
	for role, at := range requested {
		if paused[role] < at || resumed[role] <= paused[role] {
			t.Errorf("%q: asked %v, paused %v, resumed %v", role, at, paused[role], resumed[role])
		}
	}
	if len(requested) != 3 {
		t.Errorf("paused: %v, want sink, work and the pipeline", requested)
	}
}
