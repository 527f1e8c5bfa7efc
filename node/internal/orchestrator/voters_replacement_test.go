package orchestrator

import (
	"slices"
	"testing"
	"time"

	"weir/gossip"
	"weir/topology"
)

// One of three voters without a data directory stops, and its successor cannot be promoted. The second voter stays for as
// long as that node is alive, and for the grace period after that.
func TestSecondVoterStaysDuringReplacement(t *testing.T) {
	withFakeCluster(t, func(t *testing.T, b *fakeCluster) {
		expectVoters := func(want ...topology.NodeID) {
			t.Helper()
			if got := b.State().Voters; !slices.Equal(got, want) {
				t.Fatalf("the voters are %v, want %v", got, want)
			}
		}
		b.setMembers(liveMember("a"), liveMember("b"), liveMember("c"))
		time.Sleep(5 * time.Second) // virtual time
		expectVoters("a", "b", "c")
		b.setMembers(withState(liveMember("c"), gossip.StateLeft))
		time.Sleep(5 * time.Second)
		expectVoters("a", "b")
		b.setMembers(liveMember("bad"))
		time.Sleep(3 * stoppedVoterGracePeriod)
		expectVoters("a", "b")
		b.setMembers(withState(liveMember("bad"), gossip.StateLeft))
		time.Sleep(stoppedVoterGracePeriod + 5*time.Second)
		expectVoters("a")
	})
}
