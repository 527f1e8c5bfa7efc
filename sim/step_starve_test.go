package sim

import (
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
)

// overloadEffects counts the resent records and the elections after the cluster has formed, and finds the most bytes
// that a node held.
func overloadEffects(r *Result) (resent, elections, peakBytes int) {
	for _, e := range r.History.All {
		switch {
		case e.At < 5*time.Second:
		case e.Kind == check.EventSent:
			resent += int(e.Again)
		case e.Kind == check.EventElected:
			elections++
		case e.Kind == check.EventHeld:
			peakBytes = max(peakBytes, int(e.N))
		}
	}
	return resent, elections, peakBytes
}

func TestStarvedNodeKeepsItsRecordsAndItsTerm(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	t.Parallel()
	text, err := FindBuiltin("starved-merge")
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"merge":     text,
		"leader":    "memory 2MiB\nrate 20\nlength 25s\nat 6s starve leader 3s",
		"followers": "memory 2MiB\nrate 20\nlength 25s\nat 6s starve follower 3s",
	} {
		t.Run(name, func(t *testing.T) {
			s := mustParse(t, name, text, Shape{})
			r := Run(Config{Scenario: s, Seed: 1})
			checkAllAcked(t, r)
			resent, elections, peakBytes := overloadEffects(r)
			t.Logf("a node held at most %d bytes", peakBytes)
			if resent > 0 || elections > 0 || peakBytes > s.Memory*5/4 {
				t.Errorf("%d records were resent, %d leaders were elected, and a node held %d bytes", resent, elections, peakBytes)
			}
		})
	}
}

// A node that does not notice its stalls reports none, and its peers take it for dead.
func TestStallReportsPreventRedelivery(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := mustParse(t, "starved", "graph source -> sink\nrate 20\nlength 13s\nat 5s starve sink-1 3s for 7500ms", Shape{})
	for _, notices := range []bool{true, false} {
		r := Run(Config{Scenario: s, Seed: 1, injectBug: func(_ *member, cfg *node.Config) {
			if !notices {
				cfg.Hooks.StallLeft = nil
			}
		}})
		checkAllAcked(t, r)
		if resent, _, _ := overloadEffects(r); (resent == 0) != notices {
			t.Errorf("the node notices its stalls: %t; %d records were resent", notices, resent)
		}
	}
}

// The checks enforce the usual detection time for the healthy node, and the extended one for the starved node.
func TestDeathsAreDetectedDuringStarvation(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	t.Parallel()
	text := "disks\nrole work nodes 3\nrate 50\nlength 40s\nat 5s starve work-1 2s\nat 12s kill work-2 for 8s\nat 25s kill work-1"
	checkAllAcked(t, Run(Config{Scenario: mustParse(t, "deaths", text, Shape{}), Seed: 1}))
}
