package sim

import (
	"testing"

	"weir/internal/tier"
)

// The recovered Raft log has every change of the shards, so the stateful roles continue under load, and repeat nothing.
func TestStatefulRolesContinueAfterRecovery(t *testing.T) {
	tier.Slow(t)
	for name, work := range map[string]string{"window": liveWindow, "shards": userSums + ", nodes: 2, every: 2s"} {
		t.Run(name, func(t *testing.T) {
			checkExact(t, runStatefulRole(t, work, "at 5s recover leader for 12s", ""))
		})
	}
}
