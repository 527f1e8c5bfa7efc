package raftnode

import (
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
)

// Only raft's main loop may change a server's term or role. The library's fast path for heartbeats breaks that rule, and
// can give a term two leaders. But the main loop also waits for the disk, and a leader whose heartbeats waited with it
// would lose its lease. So the voter itself acks the heartbeats that arrive while the main loop is busy.
//
// Such an ack is safe, because it changes nothing in raft here, and commits nothing on the leader. The follower's election
// timer does not need the heartbeat either, since raft counts the end of the write as a contact with the leader.

// leaderContact describes a heartbeat.
type leaderContact struct {
	leader state.Server
	term   uint64
	at     time.Time
}

// serveHeartbeat passes a heartbeat to raft, or responds to it if raft is busy.
func (v *Voter) serveHeartbeat(a *raft.AppendEntriesRequest) Response {
	reply := make(chan raft.RPCResponse, 1)
	select {
	case v.transport.incoming <- raft.RPC{Command: a, RespChan: reply}:
		return v.transport.awaitResponse(reply)
	case <-v.transport.done:
		return Response{Err: errClosed.Error()}
	default:
	}
	if a.Term < max(v.raft.CurrentTerm(), v.missedHeartbeat.Load().term) {
		return Response{Err: raft.ErrLeadershipLost.Error()}
	}
	v.missedHeartbeat.Store(&leaderContact{state.Server(a.ID), a.Term, time.Now()})
	return Response{Append: &raft.AppendEntriesResponse{Term: a.Term, Success: true}}
}

// IsLeader reports whether raft is in the leader state, and no successor is known. Unlike Consensus.IsLeader, it does
// not also require that the leader has committed an entry in its term.
func (v *Voter) IsLeader() bool {
	return v.missedHeartbeat.Load().term <= v.raft.CurrentTerm() && v.raft.State() == raft.Leader
}

// Leader returns the leader that this server currently knows, which may be itself, or "".
func (v *Voter) Leader() state.Server {
	if missed := v.missedHeartbeat.Load(); missed.term > v.raft.CurrentTerm() && time.Since(missed.at) < ElectionTimeout {
		return missed.leader
	}
	_, id := v.raft.LeaderWithID()
	return state.Server(id)
}

// LastContact returns when a leader last contacted this server, or zero. Raft's method of that name also counts each
// granted vote, so failing elections would look like a living leader.
func (v *Voter) LastContact() time.Time { return *v.lastAccepted.Load() }
