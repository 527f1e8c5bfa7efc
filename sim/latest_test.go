package sim

import (
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// A replaced disk that returns after its successor has died ends, as it does after that one has left.
func TestOldDiskAfterADeadSuccessor(t *testing.T) {
	tier.Slow(t)
	inFormedFleet(t, func(f *fleet) {
		f.kill("n3")
		f.serves(f.namesake(3, 4, t.TempDir()), "n1")
		f.kill("n4")
		f.until("n1", "the successor is dead", func(st api.Status) bool { return st.Quorum && dead(st, "n3") })
		f.up(3)
		f.ends(3, 78)
		f.serves(f.namesake(3, 4, t.TempDir()), "n1")
	})
}
