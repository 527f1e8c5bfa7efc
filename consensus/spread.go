package consensus

import (
	"context"
	"encoding/json"
	"sync"

	"weir/consensus/state"

	"github.com/hashicorp/raft"
)

// isFrequent is state.IsFrequent for an encoded command.
func isFrequent(b []byte) bool {
	var kind struct{ Kind state.Kind }
	_ = json.Unmarshal(b, &kind) // it was applied
	return state.IsFrequent(Command{Kind: kind.Kind})
}

// spreadLoop tells the other voters at once that a frequent command is committed, until ctx is done. Raft tells them only with the
// next entry, or after up to 100 ms, and somebody waits for each such command.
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
