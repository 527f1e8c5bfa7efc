package consensus

import "slices"

// electionsKept is how many elections a node remembers to show.
const electionsKept = 64

// recentOf returns the elections to show with s, the State after old. It prefers those of the sending node, so that a watcher
// shows the same times as a voter.
func recentOf(s, old *State, seen []Election, reason string, nowMS int64) []Election {
	if s.Elections == old.Elections {
		return old.Recent
	}
	seen = slices.DeleteFunc(slices.Clone(seen), func(x Election) bool { return x.Term > s.Term })
	if n := len(seen); n > 0 && seen[n-1].Term == s.Term && n >= len(old.Recent) {
		return seen
	}
	recent := append(slices.Clone(old.Recent), Election{Term: s.Term, Leader: s.Leader, CommittedMS: nowMS, Reason: reason})
	return recent[max(0, len(recent)-electionsKept):]
}
