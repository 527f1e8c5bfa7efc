package consensus

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"weir/topology"
)

// teach makes m a server without a vote that has the log, as AddVoters does.
func teach(t *testing.T, lead, m *member) raft.ServerID {
	t.Helper()
	await(t, m, 5*time.Second, "watching", func(s *State) bool { return s.Votes(lead.node.ID) })
	id, _, err := lead.askToStart(lead.ctx, m.node.ID)
	if err != nil {
		t.Fatal(err)
	}
	lead.vote().trans.trial.expect([]raft.ServerID{id})
	if err := lead.vote().raft.AddNonvoter(id, raft.ServerAddress(id), 0, changeWait).Error(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second)
	return id
}

// As many voters are dead as the cluster survives. The node that is to replace one has no disk, and fails just before it gets its vote.
func TestNewVoterFailsBeforeItsVoteIsCommitted(t *testing.T) {
	for _, voters := range []int{1, 3, 5} {
		for _, restarts := range []bool{true, false} {
			t.Run(fmt.Sprint(voters, restarts), func(t *testing.T) {
				bubble(t, func(t *testing.T, net *fabric) {
					ms := net.cluster(voters+2, voters)
					lead, next, spare := ms[0], ms[voters], ms[voters+1]
					id, before := teach(t, lead, next), lead.State()
					net.crash(slices.Concat(ms[1:1+voters/2], []*member{next})...)
					if restarts {
						net.restart(voters + 1)
					}
					if _, err := lead.promote(lead.ctx, lead.vote(), id, 0); !errors.Is(err, errFailedTrial) {
						t.Errorf("the vote is given with %v", err)
					}
					mustPropose(t, lead, Create(topology.Pipeline{Name: "p"}))
					if s := lead.State(); !slices.Equal(s.Servers, before.Servers) || s.Term != before.Term {
						t.Errorf("voters %v in term %d, want %v in %d", s.Servers, s.Term, before.Servers, before.Term)
					}
					net.addVoter(lead, spare)
				})
			})
		}
	}
}

// The leader's ack in the name of a new voter never replaces that of an old one.
func TestTrialNeedsAMajorityOfTheOldVoters(t *testing.T) {
	for voters, dead := range map[int]int{2: 1, 3: 2, 4: 2} {
		bubble(t, func(t *testing.T, net *fabric) {
			ms := net.cluster(voters+1, voters)
			lead, next := ms[0], ms[voters]
			id := teach(t, lead, next)
			committed := lead.State().Index
			net.crash(slices.Concat(ms[1:1+dead], []*member{next})...)
			if _, err := lead.promote(lead.ctx, lead.vote(), id, 0); err == nil || lead.State().Index != committed || lead.IsLeader() {
				t.Errorf("%d of %d voters are dead: %v, index %d after %d", dead, voters, err, lead.State().Index, committed)
			}
		})
	}
}
