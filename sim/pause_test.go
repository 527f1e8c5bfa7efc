package sim

import (
	"testing"
	"time"

	"weir/internal/tier"
	"weir/sim/check"
)

// A paused sink takes nothing for 3 s, the taps stop soon, and no record is lost. A pause that was requested while
// nobody led is carried out by the next leader.
func TestPause(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	r := Run(Config{Scenario: builtin(t, "pause"), Seed: 1})
	allAcked(t, r)
	asked, paused, resumed := make(map[string]time.Duration), make(map[string]time.Duration), make(map[string]time.Duration)
	var led, lastRead, sunk time.Duration
	for _, e := range r.History.All {
		switch e.Kind {
		case check.EventPauseAsked:
			asked[e.Text] = e.At
		case check.EventPaused:
			paused[e.Text] = e.At
		case check.EventResumed:
			resumed[e.Text] = e.At
		case check.EventElected:
			led = e.At
		case check.EventRead:
			if resumed["sink"] == 0 {
				lastRead = e.At
			}
		case check.EventSunk:
			if paused["sink"] > 0 && resumed["sink"] == 0 {
				sunk = e.At
			}
		}
	}
	if sunk > paused["sink"]+check.DeliveryMax || resumed["sink"]-lastRead < time.Second {
		t.Errorf("sink paused at %v until %v: it wrote until %v, the tap read until %v", paused["sink"], resumed["sink"], sunk, lastRead)
	}
	if paused["work"] < led || paused["work"] > led+time.Second || asked["work"] > led {
		t.Errorf("work: asked %v, led %v, paused %v", asked["work"], led, paused["work"])
	}
	for role, at := range asked {
		if paused[role] < at || resumed[role] <= paused[role] {
			t.Errorf("%q: asked %v, paused %v, resumed %v", role, at, paused[role], resumed[role])
		}
	}
	if len(asked) != 3 {
		t.Errorf("paused: %v, want sink, work and the pipeline", asked)
	}
}
