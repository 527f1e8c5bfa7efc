package consensus

import (
	"bytes"
	"context"
	"sync"

	"weir/consensus/state"

	"github.com/hashicorp/raft"
)

// checkpointsPrefix is how all releases encode the start of that command.
var checkpointsPrefix = []byte(`{"version":1,"kind":"` + state.Checkpoints().Kind + `"`)

// isAwaited reports whether somebody may wait until an encoded command shows on another node. Nobody does for checkpoints.
func isAwaited(b []byte) bool {
	return !bytes.HasPrefix(b, checkpointsPrefix)
}

// spreadLoop tells the other voters at once that an awaited command is committed, until ctx is done. Raft tells them only with the
// next entry, or after up to twice commitEvery. Each voter has at most one such call, and a slow or dead voter delays no other.
func (c *Consensus) spreadLoop(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	ended := make(chan Server)
	calling := make(map[Server]bool)
	due := make(map[Server]bool)
	for {
		select {
		case <-c.committed:
			for _, server := range c.State().Servers {
				due[server] = server.Node() != c.id
			}
		case server := <-ended:
			delete(calling, server)
		case <-ctx.Done():
			return
		}
		for _, server := range c.State().Servers {
			if !due[server] || calling[server] {
				continue
			}
			delete(due, server)
			calling[server] = true
			calls.Go(func() { // ended by the timeout of the call, or the end of the transport
				c.spread(raft.ServerID(server))
				select {
				case ended <- server:
				case <-ctx.Done():
				}
			})
		}
	}
}

// spread sends the commit index to a voter if this node leads. Raft makes the same call later, so a voter may get the call late, or twice.
func (c *Consensus) spread(to raft.ServerID) {
	v, s := c.vote(), c.State()
	if v == nil || s.Leader != c.id {
		return
	}
	index := v.raft.CommitIndex()
	if !v.elected() || v.raft.CurrentTerm() != s.Term { // the index may be that of a later leader's entry
		return
	}
	in := raft.AppendEntriesRequest{
		RPCHeader: v.trans.timeoutNow().RPCHeader, Term: s.Term, PrevLogTerm: s.Term, PrevLogEntry: index, LeaderCommitIndex: index,
	}
	_ = v.trans.sendAppend(to, &in, new(raft.AppendEntriesResponse)) // raft tells the voter later
}
