package orchestrator

import (
	"slices"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

// A voter without a data directory loses its vote when it restarts, so it is removed before its successor is added. Two
// voters remain. Their number is normally kept odd, but removing the second would leave the leader with the only copy of
// the log that can vote, and would take two promotions to undo, of which either may fail. The second voter therefore stays
// while a third node is alive, even one whose promotion has failed, and for stoppedVoterGracePeriod after that. A voter
// that was declared lost does not come back, so its removal starts no such period.

// awaitsThirdVoter reports whether the cluster has two voters that both stay, and may soon get a third. left and
// raftStateLost are from classifyNodes, and target is the desired number of voters.
func (o *Orchestrator) awaitsThirdVoter(s *state.State, members map[topology.NodeID]memberInfo,
	left, raftStateLost map[topology.NodeID]bool, target int, now time.Time) bool {
	isGoing := func(id topology.NodeID) bool { return left[id] || raftStateLost[id] || members[id].node.Ephemeral() }
	if len(s.Voters) != minFaultTolerantVoters-1 || target < minFaultTolerantVoters || slices.ContainsFunc(s.Voters, isGoing) {
		o.thirdVoterExpectedAt = time.Time{}
		return false
	}
	followsEviction := len(s.Departed) > 0 && s.GaveUp(s.Departed[len(s.Departed)-1].ID)
	if o.thirdVoterExpectedAt.IsZero() && !followsEviction {
		o.thirdVoterExpectedAt = now
	}
	for id, m := range members {
		mayVote := !isGoing(id) && !isCallerNode(s, id)
		if m.state == gossip.StateAlive && mayVote && !s.IsVoter(id) {
			o.thirdVoterExpectedAt = now
		}
	}
	return now.Sub(o.thirdVoterExpectedAt) < stoppedVoterGracePeriod
}
