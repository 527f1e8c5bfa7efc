package sim

import (
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// A node was replaced by a successor with the same name, which has since died. If the node returns with its old disk,
// it must exit, just as it does when the successor has shut down gracefully.
func TestOldDiskAfterADeadSuccessor(t *testing.T) {
	tier.Slow(t)
	withThreeVoters(t, func(f *expectCluster) {
		f.kill("n3")
		f.waitForVoter(f.startNamesake(3, 4, t.TempDir()), "n1")
		f.kill("n4")
		f.waitFor("n1", "the successor is dead", func(st api.Status) bool { return st.Quorum && isDead(st, "n3") })
		f.startNth(3)
		f.waitForExit(3, 78)
		f.waitForVoter(f.startNamesake(3, 4, t.TempDir()), "n1")
	})
}
