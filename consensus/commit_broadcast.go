package consensus

import (
	"bytes"
	"context"
	"sync"

	"weir/consensus/state"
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
	callDone := make(chan state.Server)
	inFlight := make(map[state.Server]bool)
	pending := make(map[state.Server]bool)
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
				if v, s := c.currentVoter(), c.State(); v != nil && s.Leader == c.id {
					v.SendCommitIndex(server, s.Term)
				}
				select {
				case callDone <- server:
				case <-ctx.Done():
				}
			})
		}
	}
}
