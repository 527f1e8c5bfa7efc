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

// led returns a condition: there is a leader, and so many voters, which all have their votes.
func led(voters int) func(api.Status) bool {
	return func(st api.Status) bool {
		return st.Quorum && len(st.Voters) == voters && slices.Equal(st.Voters, st.VotersThere) && slices.Contains(st.Voters, st.Leader)
	}
}

// A voter that starts again without its data has lost its vote. Every node says so, though the voter answers.
func TestStatusCountsVotes(t *testing.T) {
	inLab(t, "tap -> sink", func(l *lab) {
		ids := []string{"n1", "n2", "n3"}
		for _, id := range ids {
			l.start(id)
		}
		for _, id := range ids { // a follower learns a moment later that its vote counts
			l.until(id, "three voters", led(3))
		}
		l.kill("n1")
		l.kill("n2")
		l.restart("n1")
		l.restart("n2")
		time.Sleep(10 * time.Second)
		for _, at := range ids {
			st, err := l.nodes[at].Status(context.Background())
			if err != nil || st.Quorum || !slices.Equal(st.Voters, ids) || !slices.Equal(st.VotersThere, []string{"n3"}) {
				t.Errorf("%s says quorum %v, voters %v, with a vote %v; %v", at, st.Quorum, st.Voters, st.VotersThere, err)
			}
			for _, n := range st.Nodes {
				if n.State != "alive" || n.VoteLost != (n.ID != "n3") {
					t.Errorf("%s says of %s: %s, lost its vote: %v", at, n.ID, n.State, n.VoteLost)
				}
			}
			if err := l.nodes[at].Pause(context.Background(), "p", true); err == nil || !strings.Contains(err.Error(), "NO QUORUM (1/3 voters)") {
				t.Errorf("%s answers a pause with %v", at, err)
			}
		}
	})
}

// All nodes are killed, and one does not start again. Its state is not alive.
func TestStatusOfANodeThatStaysAway(t *testing.T) {
	inLab(t, "tap -> sink", func(l *lab) {
		l.disks = t.TempDir()
		ids := []string{"n1", "n2", "n3"}
		for _, id := range ids {
			l.start(id)
		}
		l.until("n1", "three voters", led(3))
		for _, id := range ids {
			l.kill(id)
		}
		l.restart("n1")
		l.restart("n2")
		st := l.until("n1", "a leader", func(st api.Status) bool { return st.Quorum && len(st.VotersThere) == 2 })
		for _, n := range st.Nodes {
			if away := n.ID == "n3"; away != (n.State == "suspect") {
				t.Errorf("%s is %s", n.ID, n.State)
			}
		}
	})
}

// When a node loses its vote with its data, the leader gives the vote to a node that has none, within seconds.
func TestVotesOfNodesThatStartAgain(t *testing.T) {
	tier.In(t, tier.E2E)
	ids := []string{"n1", "n2", "n3", "n4", "n5"}
	t.Run("without data dirs, one after the other", func(t *testing.T) {
		inLab(t, "tap -> sink", func(l *lab) {
			for _, id := range ids {
				l.start(id)
			}
			l.until("n1", "three voters", led(3))
			for _, id := range ids {
				l.kill(id)
				l.restart(id)
				time.Sleep(9 * time.Second)
				if st, err := l.nodes[id].Status(context.Background()); err != nil || !led(3)(st) {
					t.Fatalf("9 s after %s: quorum %v, voters %v, with a vote %v; %v", id, st.Quorum, st.Voters, st.VotersThere, err)
				}
			}
		})
	})
	t.Run("with data dirs that are wiped", func(t *testing.T) {
		inLab(t, "tap -> sink", func(l *lab) {
			l.disks = t.TempDir()
			for _, id := range ids[:3] {
				l.start(id)
			}
			l.until("n1", "three voters", led(3))
			for _, id := range ids[:3] {
				l.kill(id)
				if err := os.RemoveAll(filepath.Join(l.disks, id)); err != nil {
					t.Fatal(err)
				}
				l.restart(id)
				l.until(id, "three voters again", led(3))
			}
		})
	})
}

// All voters are killed, and one does not start again. Another node gets its vote within seconds.
func TestVoterThatStaysAwayIsReplaced(t *testing.T) {
	inLab(t, "tap -> sink", func(l *lab) {
		l.disks = t.TempDir()
		ids := []string{"n1", "n2", "n3", "n4"}
		for _, id := range ids {
			l.start(id)
		}
		st := l.until("n1", "three voters", led(3))
		for _, id := range ids {
			l.kill(id)
		}
		away := st.Voters[0]
		ids = slices.DeleteFunc(ids, func(id string) bool { return id == away })
		for _, id := range ids {
			l.restart(id)
		}
		start := time.Now()
		l.until(ids[0], "three other voters", led(3))
		if took := time.Since(start); took > 10*time.Second {
			t.Errorf("%s was replaced after %v", away, took)
		}
	})
}

// Nodes with data dirs get the votes, also if nodes without had them first. Then a restart of the others does not end the
// cluster.
func TestVotesMoveToDisks(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.disks, l.bare = t.TempDir(), []string{"v1", "v2"}
		work := func() node.Role { return node.Role{Name: "a", Handler: via("a")} }
		l.start("m1")
		l.start("v1", work())
		l.start("v2", work())
		l.until("m1", "three voters", led(3))
		l.start("m2")
		l.start("m3")
		onDisks := func(st api.Status) bool { return led(3)(st) && slices.Equal(st.Voters, []string{"m1", "m2", "m3"}) }
		l.until("m1", "the nodes with data dirs as voters", onDisks)
		l.kill("v1")
		l.kill("v2")
		l.restart("v1", work())
		l.restart("v2", work())
		l.until("v2", "the same voters", onDisks)
	})
}

// While a node is away, new nodes take the addresses of all that it knew. It finds them by gossip when it starts again.
func TestAllPeersAreReplaced(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> sink", func(l *lab) {
		l.disks, l.bare = t.TempDir(), []string{"n1", "n2", "n3", "m1", "m2", "m3"}
		for _, id := range []string{"n1", "n2", "n3"} {
			l.start(id)
		}
		l.until("n1", "three voters", led(3))
		l.start("away")
		l.until("away", "a leader", led(3))
		l.kill("away")
		for _, n := range []string{"1", "2", "3"} {
			gone := "n" + n
			l.until(gone, "three living voters", led(3))
			l.kill(gone)
			l.startAt(l.addrs[gone], "m"+n)
			l.until("m"+n, "no vote of "+gone, func(st api.Status) bool { return led(3)(st) && !slices.Contains(st.Voters, gone) })
		}
		l.restart("away")
		l.until("away", "a leader among the new nodes", led(3))
	})
}
