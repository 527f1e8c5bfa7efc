package consensus

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/topology"
)

// addLearner makes m a non-voting server that has the entire log, as AddVoters does.
func addLearner(t *testing.T, lead, m *testMember) state.Server {
	t.Helper()
	awaitState(t, m, 5*time.Second, "watching", func(s *state.State) bool { return s.IsVoter(lead.node.ID) })
	id, _, err := lead.requestStart(lead.ctx, m.node.ID)
	if err != nil {
		t.Fatal(err)
	}
	lead.currentVoter().SetPromoting([]state.Server{id})
	if _, err := lead.currentVoter().AddLearner(id, 0); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second)
	return id
}

// As many voters are dead as the cluster can tolerate. The node that is to replace one of them has no disk, and fails
// just before it is promoted.
func TestNewVoterFailsBeforePromotionCommits(t *testing.T) {
	for _, voters := range []int{1, 3, 5} {
		for _, restarts := range []bool{true, false} {
			t.Run(fmt.Sprint(voters, restarts), func(t *testing.T) {
				withTestNetwork(t, func(t *testing.T, net *testNetwork) {
					ms := net.startCluster(voters+2, voters)
					lead, next, spare := ms[0], ms[voters], ms[voters+1]
					id, before := addLearner(t, lead, next), lead.State()
					net.crash(slices.Concat(ms[1:1+voters/2], []*testMember{next})...)
					if restarts {
						net.restart(voters + 1)
					}
					if _, err := lead.currentVoter().Promote(id, 0); !errors.Is(err, raftnode.ErrFailedProbation) {
						t.Errorf("the vote is given with %v", err)
					}
					mustPropose(t, lead, state.Create(topology.Pipeline{Name: "p"}))
					if s := lead.State(); !slices.Equal(s.Servers, before.Servers) || s.Term != before.Term {
						t.Errorf("voters %v in term %d, want %v in %d", s.Servers, s.Term, before.Servers, before.Term)
					}
					net.addVoter(lead, spare)
				})
			})
		}
	}
}

// The leader's ack on behalf of a new voter never substitutes for the ack of an old voter.
func TestProbationNeedsMajorityOfOldVoters(t *testing.T) {
	for voters, dead := range map[int]int{2: 1, 3: 2, 4: 2} {
		withTestNetwork(t, func(t *testing.T, net *testNetwork) {
			ms := net.startCluster(voters+1, voters)
			lead, next := ms[0], ms[voters]
			id := addLearner(t, lead, next)
			committed := lead.State().Index
			net.crash(slices.Concat(ms[1:1+dead], []*testMember{next})...)
			if _, err := lead.currentVoter().Promote(id, 0); err == nil || lead.State().Index != committed || lead.IsLeader() {
				t.Errorf("%d of %d voters are dead: %v, index %d after %d", dead, voters, err, lead.State().Index, committed)
			}
		})
	}
}
