package raftnode

import (
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"weir/internal/base/rto"
	"weir/internal/base/wait"
)

// voteHeadStart is how long a server holds back a pre-vote, so that its own request for a vote arrives first.
const voteHeadStart = 50 * time.Millisecond

// RequestPreVote repeats its request until it is granted, or until the round is over. Raft itself would try again only
// after its election timeout, which on slow disks is far longer than a pre-vote needs. The first request often fails,
// because the other voter has not yet noticed that the leader is silent.
func (t *raftTransport) RequestPreVote(
	id raft.ServerID, _ raft.ServerAddress, in *raft.RequestPreVoteRequest, out *raft.RequestPreVoteResponse,
) error {
	t.preVoteRound.Store(in)
	for {
		t.preVotes.Store(id, in)
		r, err := t.call(id, t.timeoutFor(id, awaitMainLoop), Request{PreVote: in}, nil)
		t.preVotes.CompareAndDelete(id, in)
		wait.Notify(t.needsMaintenance)
		err = copyResponse(out, r.PreVote, err)
		if isFinal := err == nil && (out.Granted || out.Term > in.Term); isFinal || !t.awaitPreVoteRetry(in) {
			return err
		}
	}
}

// awaitPreVoteRetry pauses, and reports whether raft is still waiting for pre-votes in response to in.
func (t *raftTransport) awaitPreVoteRetry(in *raft.RequestPreVoteRequest) bool {
	select {
	case <-t.done:
		return false
	case <-time.After(ElectionTimeout + rand.N(ElectionTimeout)):
	}
	r := t.raft.Load()
	return r != nil && r.State() == raft.Candidate && r.CurrentTerm() < in.Term && t.preVoteRound.Load() == in
}

// RequestVote waits as long as any election can last. Even a late response tells how slow the voter's disk is.
func (t *raftTransport) RequestVote(id raft.ServerID, _ raft.ServerAddress, in *raft.RequestVoteRequest, out *raft.RequestVoteResponse) error {
	wait.Notify(t.needsMaintenance) // The new term was a write, and so a measurement.
	defer wait.Notify(t.needsMaintenance)
	r, err := t.call(id, rto.Max, Request{Vote: in}, nil)
	return copyResponse(out, r.Vote, err)
}

// servePreVote passes a request for a pre-vote to raft, and keeps two candidates from splitting the vote.
func (v *Voter) servePreVote(req Request) Response {
	if v.transport.winsPreVoteTie(req.PreVote) {
		return Response{Err: errAlsoCandidate.Error()}
	}
	resp := v.transport.serve(v.skipMembershipCheck(req))
	// Raft grants a pre-vote even for the term in which it has just voted for itself, while the request was waiting for those
	// writes. A rejection would be wrong too, since the rival could then never reach this term.
	if v.raft.State() == raft.Candidate && v.raft.CurrentTerm() == req.PreVote.Term {
		select {
		case <-v.transport.done:
		case <-time.After(voteHeadStart):
		}
	}
	return resp
}

// winsPreVoteTie reports whether theirs has crossed an equally good request from this server, and this server has the
// lower ID. If both were granted, both servers would vote for themselves. That is common after a stall, during which one
// request waits while the other becomes due.
func (t *raftTransport) winsPreVoteTie(theirs *raft.RequestPreVoteRequest) bool {
	rival := raft.ServerID(theirs.ID)
	pending, _ := t.preVotes.Load(rival)
	ours, crossed := pending.(*raft.RequestPreVoteRequest)
	if !crossed || t.id > rival {
		return false
	}
	return ours.Term == theirs.Term && ours.LastLogTerm == theirs.LastLogTerm && ours.LastLogIndex == theirs.LastLogIndex
}
