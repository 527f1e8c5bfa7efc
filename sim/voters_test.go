package sim

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// hasVoters returns a condition for waitFor: there is a leader, and the given number of voters, none of which has lost
// its vote.
func hasVoters(voters int) func(api.Status) bool {
	return func(st api.Status) bool {
		return st.Quorum && len(st.Voters) == voters && slices.Equal(st.Voters, st.VotersThere) && slices.Contains(st.Voters, st.Leader)
	}
}

// A voter that restarts without its data has lost its vote. Every node's status says so, even though the voter
// responds.
func TestStatusCountsVotes(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		ids := []string{"n1", "n2", "n3"}
		for _, id := range ids {
			tc.start(id)
		}
		for _, id := range ids { // a follower learns slightly later that its vote counts
			tc.waitFor(id, "three voters", hasVoters(3))
		}
		tc.kill("n1")
		tc.kill("n2")
		tc.restart("n1")
		tc.restart("n2")
		time.Sleep(10 * time.Second)
		for _, at := range ids {
			st, err := tc.nodes[at].Status(context.Background())
			if err != nil || st.Quorum || !slices.Equal(st.Voters, ids) || !slices.Equal(st.VotersThere, []string{"n3"}) {
				t.Errorf("%s says quorum %v, voters %v, with a vote %v; %v", at, st.Quorum, st.Voters, st.VotersThere, err)
			}
			for _, n := range st.Nodes {
				if n.State != "alive" || n.VoteLost != (n.ID != "n3") {
					t.Errorf("%s says of %s: %s, lost its vote: %v", at, n.ID, n.State, n.VoteLost)
				}
			}
			if err := tc.nodes[at].Pause(context.Background(), "p", true); err == nil || !strings.Contains(err.Error(), "NO QUORUM (1/3 voters)") {
				t.Errorf("%s answers a pause with %v", at, err)
			}
		}
	})
}

// All nodes are killed, and one is not restarted. The status must not show it as alive.
func TestStatusShowsAbsentNodeAsSuspect(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		ids := []string{"n1", "n2", "n3"}
		for _, id := range ids {
			tc.start(id)
		}
		tc.waitFor("n1", "three voters", hasVoters(3))
		for _, id := range ids {
			tc.kill(id)
		}
		tc.restart("n1")
		tc.restart("n2")
		st := tc.waitFor("n1", "a leader", func(st api.Status) bool { return st.Quorum && len(st.VotersThere) == 2 })
		for _, n := range st.Nodes {
			if away := n.ID == "n3"; away != (n.State == "suspect") {
				t.Errorf("%s is %s", n.ID, n.State)
			}
		}
	})
}

// When a node loses its vote together with its data, the leader makes a non-voter a voter within seconds.
func TestLostVotesAreReplaced(t *testing.T) {
	tier.In(t, tier.E2E)
	ids := []string{"n1", "n2", "n3", "n4", "n5"}
	t.Run("without data dirs, one after the other", func(t *testing.T) {
		withCluster(t, "tap -> sink", func(tc *testCluster) {
			for _, id := range ids {
				tc.start(id)
			}
			tc.waitFor("n1", "three voters", hasVoters(3))
			for _, id := range ids {
				tc.kill(id)
				tc.restart(id)
				time.Sleep(9 * time.Second)
				if st, err := tc.nodes[id].Status(context.Background()); err != nil || !hasVoters(3)(st) {
					t.Fatalf("9 s after %s: quorum %v, voters %v, with a vote %v; %v", id, st.Quorum, st.Voters, st.VotersThere, err)
				}
			}
		})
	})
	t.Run("with data dirs that are wiped", func(t *testing.T) {
		withCluster(t, "tap -> sink", func(tc *testCluster) {
			tc.dataRoot = t.TempDir()
			for _, id := range ids[:3] {
				tc.start(id)
			}
			tc.waitFor("n1", "three voters", hasVoters(3))
			for _, id := range ids[:3] {
				tc.kill(id)
				if err := os.RemoveAll(filepath.Join(tc.dataRoot, id)); err != nil {
					t.Fatal(err)
				}
				tc.restart(id)
				tc.waitFor(id, "three voters again", hasVoters(3))
			}
		})
	})
}

// All voters are killed, and one is not restarted. Another node replaces it as a voter within seconds.
func TestVoterThatStaysAwayIsReplaced(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		ids := []string{"n1", "n2", "n3", "n4"}
		for _, id := range ids {
			tc.start(id)
		}
		st := tc.waitFor("n1", "three voters", hasVoters(3))
		for _, id := range ids {
			tc.kill(id)
		}
		away := st.Voters[0]
		ids = slices.DeleteFunc(ids, func(id string) bool { return id == away })
		for _, id := range ids {
			tc.restart(id)
		}
		start := time.Now()
		tc.waitFor(ids[0], "three other voters", hasVoters(3))
		if took := time.Since(start); took > 10*time.Second {
			t.Errorf("%s was replaced after %v", away, took)
		}
	})
}

// Nodes with data directories become the voters, even if nodes without one were voters first. The cluster then survives
// a restart of those other nodes.
func TestVotesMoveToDisks(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot, tc.diskless = t.TempDir(), []string{"v1", "v2"}
		work := func() node.Role { return node.Role{Name: "a", Handler: appendName("a")} }
		tc.start("m1")
		tc.start("v1", work())
		tc.start("v2", work())
		tc.waitFor("m1", "three voters", hasVoters(3))
		tc.start("m2")
		tc.start("m3")
		onDisks := func(st api.Status) bool {
			return hasVoters(3)(st) && slices.Equal(st.Voters, []string{"m1", "m2", "m3"})
		}
		tc.waitFor("m1", "the nodes with data dirs as voters", onDisks)
		tc.kill("v1")
		tc.kill("v2")
		tc.restart("v1", work())
		tc.restart("v2", work())
		tc.waitFor("v2", "the same voters", onDisks)
	})
}

// While a node is down, new nodes take over the addresses of all nodes that it knew. When it restarts, it finds them by
// gossip.
func TestAllPeersAreReplaced(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot, tc.diskless = t.TempDir(), []string{"n1", "n2", "n3", "m1", "m2", "m3"}
		for _, id := range []string{"n1", "n2", "n3"} {
			tc.start(id)
		}
		tc.waitFor("n1", "three voters", hasVoters(3))
		tc.start("away")
		tc.waitFor("away", "a leader", hasVoters(3))
		tc.kill("away")
		for _, n := range []string{"1", "2", "3"} {
			old := "n" + n
			tc.waitFor(old, "three living voters", hasVoters(3))
			tc.kill(old)
			tc.startAt(tc.addrs[old], "m"+n)
			tc.waitFor("m"+n, "no vote of "+old, func(st api.Status) bool { return hasVoters(3)(st) && !slices.Contains(st.Voters, old) })
		}
		tc.restart("away")
		tc.waitFor("away", "a leader among the new nodes", hasVoters(3))
	})
}
