package consensus

import (
	"bytes"
	"context"
	"sync"

	"weir/consensus/state"

	"github.com/hashicorp/raft"
)

// checkpointsPrefix is how an encoded Checkpoints command starts, in every release.
var checkpointsPrefix = []byte(`{"version":1,"kind":"` + state.Checkpoints().Kind + `"`)

// needsCommitBroadcast reports whether a client may be waiting for an encoded command to become visible on another
// node. That is true of all commands except checkpoints.
func needsCommitBroadcast(encoded []byte) bool {
	return !bytes.HasPrefix(encoded, checkpointsPrefix)
}

// commitBroadcastLoop makes the leader notify the other voters of a commit immediately, until ctx is done. Raft itself
// sends the commit index only with the next entry, or after up to twice its CommitTimeout, which would delay the clients
// of those voters. At most one notification is in flight to each voter, so a slow or dead voter delays no other.
func (c *Consensus) commitBroadcastLoop(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	callDone := make(chan Server)
	inFlight := make(map[Server]bool)
	pending := make(map[Server]bool)
	for {
		select {
		case <-c.commandCommitted:
			for _, server := range c.State().Servers {
				pending[server] = server.Node() != c.id // every voter but this node needs a notification
			}
		case server := <-callDone:
			delete(inFlight, server)
		case <-ctx.Done():
			return
		}
		for _, server := range c.State().Servers {
			if !pending[server] || inFlight[server] {
				continue
			}
			delete(pending, server)
			inFlight[server] = true
			calls.Go(func() { // bounded by the RPC's timeout, and by closing the transport
				c.sendCommitIndex(raft.ServerID(server))
				select {
				case callDone <- server:
				case <-ctx.Done():
				}
			})
		}
	}
}

// sendCommitIndex sends the commit index to a voter in an empty AppendEntries RPC, if this node is the leader. Raft
// sends the same RPC later anyway, so it is harmless if this one arrives late or as a duplicate.
func (c *Consensus) sendCommitIndex(to raft.ServerID) {
	v, s := c.currentVoter(), c.State()
	if v == nil || s.Leader != c.id {
		return
	}
	index := v.raft.CommitIndex()
	// The request below states that the entry at index has the term s.Term. If this node has lost the leadership in the
	// meantime, that entry may come from a later leader, and the statement would be false.
	if !v.isRaftLeader() || v.raft.CurrentTerm() != s.Term {
		return
	}
	// Every raft RPC has the same header, which identifies the sender. The transport fills one in for its TimeoutNow
	// request, so take it from there. That request is not sent.
	req := raft.AppendEntriesRequest{
		RPCHeader: v.transport.timeoutNowRequest().RPCHeader, Term: s.Term, PrevLogTerm: s.Term, PrevLogEntry: index, LeaderCommitIndex: index,
	}
	_ = v.transport.sendAppend(to, &req, new(raft.AppendEntriesResponse)) // If this fails, raft notifies the voter later.
}
