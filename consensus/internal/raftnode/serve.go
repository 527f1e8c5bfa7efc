package raftnode

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
	"weir/internal/base/wait"
)

// Serve handles an RPC from another voter that has passed Request.Check.
func (v *Voter) Serve(req Request) (resp Response) {
	switch {
	case req.To != v.ID():
		return Response{Err: errUnknownServer.Error()}
	case req.PreVote != nil:
		return v.servePreVote(req)
	case req.Snapshot == nil && req.Append == nil:
		defer wait.Notify(v.transport.needsMaintenance)
		return v.transport.serve(v.skipMembershipCheck(req))
	case req.Append != nil && isHeartbeat(req.Append):
		resp = v.serveHeartbeat(req.Append)
	default:
		resp = v.serveLogChange(req)
	}
	if resp.Append != nil && resp.Append.Success || resp.Snapshot != nil && resp.Snapshot.Success {
		v.lastAccepted.Store(new(time.Now()))
	}
	return resp
}

// serveLogChange serializes the RPCs that modify the log, because they are adjusted to the current log before raft sees them.
func (v *Voter) serveLogChange(req Request) Response {
	defer v.appendLock.Acquire()() // The RPC that holds the lock returns when the transport closes.
	if req.Snapshot != nil {
		return v.serveSnapshot(req)
	}
	caughtUp := req.Append.PrevLogEntry+uint64(len(req.Append.Entries)) >= req.Append.LeaderCommitIndex
	resp := v.serveAppend(req)
	if resp.Append != nil && resp.Append.Success {
		v.catchUp.recordAppend(caughtUp)
	}
	return resp
}

// ReceiveSnapshot serves an InstallSnapshot request. It first calls readState for the State that follows the request, and
// only then involves raft, which would otherwise block for the entire transfer.
func (v *Voter) ReceiveSnapshot(req Request, readState func() (*state.State, error)) (resp Response, err error) {
	// A large snapshot takes long to transfer. This server counts as catching up with the leader in the meantime.
	if req.Snapshot.Size > logstore.LargeBacklogBytes {
		v.catchUp.beginSnapshot()
		defer func() { v.catchUp.endSnapshot(resp.Snapshot != nil && resp.Snapshot.Success) }()
	}
	if req.state, err = readState(); err != nil {
		return resp, err
	}
	// A large job backlog is stored in a separate file. Write the file now, so that raft can store the snapshot quickly.
	defer v.snaps.store.ReleaseBacklogFile(req.state)
	if err := v.snaps.store.PrepareBacklogFile(req.state); err != nil {
		return resp, err
	}
	return v.Serve(req), nil
}

// serveSnapshot installs a leader's snapshot, unless this voter already has all entries that it covers. Raft would
// install it regardless, and so roll back its State and its configuration. To find out, serveSnapshot first sends raft
// an empty AppendEntries RPC for the snapshot's last entry, which also checks the leader's term.
func (v *Voter) serveSnapshot(req Request) Response {
	s := req.Snapshot
	check := v.serveAppend(Request{To: req.To, Append: &raft.AppendEntriesRequest{
		RPCHeader: s.RPCHeader, Term: s.Term, PrevLogEntry: s.LastLogIndex, PrevLogTerm: s.LastLogTerm,
	}})
	if check.Append != nil && check.Append.Success {
		return Response{Snapshot: &raft.InstallSnapshotResponse{Term: s.Term, Success: true}}
	}
	// req.state is the snapshot's content. The snapshot store needs it while raft is installing the snapshot.
	v.snaps.incoming.Store(req.state)
	defer v.snaps.incoming.Store(nil)
	return v.transport.serve(req)
}

// serveAppend passes an AppendEntries RPC to raft, unless it would remove this server prematurely.
func (v *Voter) serveAppend(req Request) Response {
	a := req.Append
	if hasUncommittedRemoval(a, v.id) {
		return Response{Err: errBeingRemoved.Error()}
	}
	// Limit the commit index to the last entry of this RPC. Otherwise raft would also commit any later entries in the local
	// log, which may come from a deposed leader.
	a.LeaderCommitIndex = min(a.LeaderCommitIndex, a.PrevLogEntry+uint64(len(a.Entries)))
	skipCompacted(a, v.snaps.latestIndex())
	return v.transport.serve(req)
}

// hasUncommittedRemoval reports whether a request carries an uncommitted configuration that lacks the server id. A server
// that stored it could neither campaign nor vote for the others, whose logs may be shorter. See DESIGN.md.
func hasUncommittedRemoval(a *raft.AppendEntriesRequest, id raft.ServerID) bool {
	return slices.ContainsFunc(a.Entries, func(l *raft.Log) bool {
		return l.Type == raft.LogConfiguration && l.Index > a.LeaderCommitIndex &&
			!slices.ContainsFunc(raft.DecodeConfiguration(l.Data).Servers, func(s raft.Server) bool { return s.ID == id })
	})
}

// skipCompacted removes the entries that this voter's snapshot covers from a request, along with the consistency check
// on the previous entry. Those entries are committed, so every later leader has the same ones. Raft would look for them
// in its log, reject the request, and receive the same snapshot over and over.
func skipCompacted(a *raft.AppendEntriesRequest, snapIndex uint64) {
	if a.PrevLogEntry <= snapIndex {
		a.Entries = slices.DeleteFunc(a.Entries, func(l *raft.Log) bool { return l.Index <= snapIndex })
		a.PrevLogEntry, a.PrevLogTerm = 0, 0
	}
}

// skipMembershipCheck rewrites a vote request so that raft does not check whether the candidate is a member.
//
// hashicorp/raft denies its vote to a candidate that is not in its own latest configuration (see its requestVote).
// After a leader dies, the survivors may have different configurations, and could then never elect a new leader.
// DESIGN.md explains why the check is not needed.
func (v *Voter) skipMembershipCheck(req Request) Request {
	switch {
	case req.Vote != nil:
		req.Vote.ID = nil // Raft skips the check if the ID is missing.
	case req.PreVote != nil:
		req.PreVote.ID = nil // For a pre-vote, raft checks even a missing ID, so substitute that of any voter.
		if f := v.raft.GetConfiguration(); f.Error() == nil {
			for _, s := range f.Configuration().Servers {
				if s.Suffrage == raft.Voter {
					req.PreVote.ID = []byte(s.ID)
				}
			}
		}
	}
	return req
}
