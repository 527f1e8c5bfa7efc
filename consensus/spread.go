package consensus

import (
	"context"
	"encoding/json"
	"sync"

	"weir/consensus/state"

	"github.com/hashicorp/raft"
)

// isAwaited reports whether somebody may wait until an encoded command shows on another node. Nobody does for checkpoints.
func isAwaited(b []byte) bool {
	var kind struct{ Kind state.Kind }
	_ = json.Unmarshal(b, &kind) // it was applied
	return kind.Kind != state.Checkpoints().Kind
}

// spreadLoop tells the other voters at once that an awaited command is committed, until ctx is done. Raft tells them only with the
// next entry, or after up to twice commitEvery.
func (c *Consensus) spreadLoop(ctx context.Context) {
	for {
		select {
		case <-c.committed:
		case <-ctx.Done():
			return
		}
		if v, s := c.vote(), c.State(); v != nil && s.Leader == c.id {
			v.spread(s)
		}
	}
}

// spread sends the commit index of the leader of s. Raft makes the same call later, so a voter may get the call late, or twice.
func (v *voter) spread(s *State) {
	index := v.raft.CommitIndex()
	if !v.elected() || v.raft.CurrentTerm() != s.Term { // the index may be that of a later leader's entry
		return
	}
	in := raft.AppendEntriesRequest{
		RPCHeader: v.trans.timeoutNow().RPCHeader, Term: s.Term, PrevLogTerm: s.Term, PrevLogEntry: index, LeaderCommitIndex: index,
	}
	var calls sync.WaitGroup
	for _, server := range s.Servers {
		if id := raft.ServerID(server); id != v.id {
			calls.Go(func() { // ended by the timeout of the call, or the end of the transport
				_ = v.trans.AppendEntries(id, "", &in, new(raft.AppendEntriesResponse)) // raft tells the voter later
			})
		}
	}
	calls.Wait()
}
