package sim

import (
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/sim/internal/check"
)

// The test needs no check of its own for completion: Run fails unless every running node has finished the rotation.
func TestSecretRotationCompletes(t *testing.T) {
	tier.In(t, tier.Gate)
	const small = "nodes 6\nrole work nodes 2\nrate 50\nlength 12s\n"
	for name, text := range map[string]string{
		"no link breaks":            small + "at 3s rotate\nat 6s rotate",
		"a node misses it":          small + "disks\nat 3s kill work-1 for 8s\nat 3.1s rotate",
		"all restart in the middle": small + "disks\nat 3s rotate kill all for 1s",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := Run(Config{Scenario: mustParse(t, name, text, Shape{}), Seed: 1})
			checkAllAcked(t, r)
			for _, e := range r.History.All {
				if name == "no link breaks" && e.Kind == check.EventLinkClose && e.At > 3*time.Second && e.At < 12*time.Second {
					t.Errorf("a link has ended: %+v", e)
				}
			}
		})
	}
}

func TestRotationThatCannotFinish(t *testing.T) {
	tier.In(t, tier.Gate)
	r := Run(Config{Scenario: mustParse(t, "stuck", "nodes 6\nrole work nodes 1\nrate 5\nlength 5s\nat 3s kill bare\nat 4s rotate", Shape{}), Seed: 1})
	if r.Err == nil || !strings.Contains(r.Err.Error(), "the rotation has not finished") {
		t.Errorf("got %v", r.Err)
	}
}
