package sim

import (
	"testing"

	"weir/internal/tier"
)

// The recovered log knows each change of the shards, so the roles go on while records flow, and repeat nothing.
func TestStateGoesOnAfterARecovery(t *testing.T) {
	tier.Slow(t)
	for name, work := range map[string]string{"window": liveWindow, "shards": userSums + ", nodes: 2, every: 2s"} {
		t.Run(name, func(t *testing.T) {
			exact(t, runState(t, work, "at 5s recover leader for 12s", ""))
		})
	}
}
