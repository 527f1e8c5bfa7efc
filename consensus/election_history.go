package consensus

import "slices"

// maxRecentElections is the number of elections that a node retains for status output.
const maxRecentElections = 64

// recentElections computes State.Recent, the election history, for s, which follows prev. The history is not part of
// the replicated log, so each node maintains its own. It prefers fromPeer, the history of the node that sent s, so that
// an observer shows the same times as a voter. Otherwise a new election is recorded with the given reason and time.
func recentElections(s, prev *State, fromPeer []Election, reason string, nowMS int64) []Election {
	if s.Elections == prev.Elections { // Elections counts the leaders so far, so there was no new election.
		return prev.Recent
	}
	fromPeer = slices.DeleteFunc(slices.Clone(fromPeer), func(x Election) bool { return x.Term > s.Term })
	if n := len(fromPeer); n > 0 && fromPeer[n-1].Term == s.Term && n >= len(prev.Recent) {
		return fromPeer
	}
	recent := append(slices.Clone(prev.Recent), Election{Term: s.Term, Leader: s.Leader, CommittedMS: nowMS, Reason: reason})
	return recent[max(0, len(recent)-maxRecentElections):]
}
