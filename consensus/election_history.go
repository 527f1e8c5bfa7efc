package consensus

import (
	"slices"

	"weir/consensus/state"
	"weir/topology"
)

// maxRecentElections is the number of elections that a node retains for status output.
const maxRecentElections = 64

// recentElections computes State.Recent, the election history, for s, which follows prev. The history is not part of
// the replicated log, so each node maintains its own. It prefers fromPeer, the history of the node that sent s, so that
// an observer shows the same times as a voter, and a node that has just started learns of earlier elections. Otherwise a
// new election is recorded with the given reason and time.
func recentElections(s, prev *state.State, fromPeer []state.Election, reason string, nowMS int64) []state.Election {
	hasNewElection := s.Elections != prev.Elections // Elections counts the leaders so far.
	recent := prev.Recent
	if hasNewElection || len(fromPeer) > len(recent) {
		fromPeer = slices.DeleteFunc(slices.Clone(fromPeer), func(x state.Election) bool { return x.Term > s.Term })
		if n := len(fromPeer); n > 0 && fromPeer[n-1].Term == s.Term && n >= len(recent) {
			recent = fromPeer
		} else if hasNewElection {
			recent = append(slices.Clone(recent), state.Election{Term: s.Term, Leader: s.Leader, CommittedMS: nowMS, Reason: reason})
			recent = recent[max(0, len(recent)-maxRecentElections):]
		}
	}
	return markGoneLeaders(recent, s, prev)
}

// markGoneLeaders sets LeaderGone in the last election of each node that was evicted between prev and s without having
// left. It does not modify recent, which published States share.
func markGoneLeaders(recent []state.Election, s, prev *state.State) []state.Election {
	if s.Epoch == prev.Epoch { // Every change of the roster starts a new epoch.
		return recent
	}
	recent = slices.Clone(recent)
	seen := make(map[topology.NodeID]bool)
	for i, e := range slices.Backward(recent) {
		node, wasListed := prev.Node(e.Leader)
		_, isListed := s.Node(e.Leader)
		hasLeft := s.HasLeft(node.ID, node.Boot) && !s.GaveUp(node.ID)
		if isGone := wasListed && !isListed && !hasLeft; isGone && !seen[e.Leader] {
			recent[i].LeaderGone = true
		}
		seen[e.Leader] = true
	}
	return recent
}
