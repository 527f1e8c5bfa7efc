package raftnode

import (
	"slices"
	"time"

	"weir/consensus/state"
)

// UnusedTimeout is how long a raft server keeps running while it is not a voter and no leader contacts it. That gives the
// orchestrator several chances to promote it.
const UnusedTimeout = 10 * time.Second

// DiscardReason explains to users why a server's log and vote are deleted.
type DiscardReason string

// The results of CheckMembership.
const (
	Keep           DiscardReason = ""
	Superseded     DiscardReason = "the cluster was recovered with a new log"
	joinedOtherLog DiscardReason = "it has joined an existing cluster"
	removed        DiscardReason = "the other voters removed it"
	neverPromoted  DiscardReason = "the leader did not finish adding it"
)

// membershipFacts holds all that decides whether a server's log and vote may be deleted. A deletion cannot be undone, and
// costs the cluster a vote if the server still has one.
type membershipFacts struct {
	// From the node's State, which may be ahead of raft's log or behind it:
	stateIndex    uint64
	stateBegan    uint64 // the first index after the last recovery; 0 if there was none
	stateHasLog   bool   // a cluster exists
	listedInState bool   // as a voter
	hasQuorum     bool   // the cluster has had a leader within the last few seconds

	// From raft:
	lastIndex          uint64 // 0 for a new server that has no entries yet
	inRaftConfig       bool   // as a voter, committed or not
	sinceLeaderContact time.Duration

	// From the fields of Voter with these names:
	isInitial bool
	wasVoter  bool
}

func (f membershipFacts) discardReason() DiscardReason {
	// A State that lags behind raft's log may predate the server's promotion. So believe a State that does not list the
	// server only if it is ahead of that log, or if raft's own configuration agrees.
	isAbsenceProven := !f.inRaftConfig || f.stateIndex > f.lastIndex
	switch {
	// A recovery from quorum loss has started a new log, in which this server has no part.
	case f.lastIndex > 0 && f.lastIndex < f.stateBegan:
		return Superseded
	case f.listedInState:
		return Keep
	// A log lists its initial voters from its first entry on. Unless they have removed this one since, the State is from
	// another log, which a watch has delivered before the first election.
	case f.isInitial && f.stateHasLog:
		return joinedOtherLog
	case f.wasVoter && isAbsenceProven:
		return removed
	// A candidate's log may hold an entry that promotes this server, and that has not arrived here. The candidate may then
	// need this server's vote to win.
	case !f.hasQuorum:
		return Keep
	case f.sinceLeaderContact > UnusedTimeout && isAbsenceProven:
		return neverPromoted
	}
	return Keep
}

// CheckMembership returns why the owner must close this server and delete its stored state, or Keep. s is the node's
// current State, and hasQuorum reports whether the cluster has had a leader within the last few seconds.
func (v *Voter) CheckMembership(s *state.State, hasQuorum bool, now time.Time) DiscardReason {
	listed := slices.Contains(s.Servers, v.ID())
	if listed {
		v.wasVoter = true
		v.isInitial = v.isInitial && s.LogID == 0
	}
	return membershipFacts{
		stateIndex: s.Index, stateBegan: s.Began, stateHasLog: s.LogID != 0, listedInState: listed, hasQuorum: hasQuorum,
		inRaftConfig: v.inRaftConfig(), lastIndex: v.raft.LastIndex(), sinceLeaderContact: v.sinceLeaderContact(now),
		isInitial: v.isInitial, wasVoter: v.wasVoter,
	}.discardReason()
}
