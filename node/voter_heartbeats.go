package node

import (
	"context"
	"sync"
	"time"

	"weir/internal/base/wait"
)

// voterHeartbeatTime is how long one round of heartbeats between voters lasts. That is enough to find a dead connection, but
// not to mistake an overloaded voter for dead, since such a node is allowed more time.
const voterHeartbeatTime = 2 * time.Second

// watchVoterConnections exchanges heartbeats with the connected voters whenever this voter has no leader, until ctx is done.
// Missed heartbeats close a peer's connections, and the next dial finds a working path.
//
// Voters that share no active link have no other heartbeats. A connection that works in only one direction, as after a NAT
// has changed its mapping, would then block elections for twice QUIC's idle timeout.
func (n *Node) watchVoterConnections(ctx context.Context) {
	for wait.Sleep(ctx, n.gossip.UntilTick(pathCheckInterval)) == nil {
		if !n.consensus.HasVote() || n.consensus.Quorum() {
			continue
		}
		roundCtx, cancel := context.WithTimeout(ctx, voterHeartbeatTime)
		var heartbeats sync.WaitGroup
		for _, peer := range n.mux.Peers() {
			if n.consensus.State().IsVoter(peer.ID) {
				heartbeats.Go(func() { _ = n.mux.Beat(roundCtx, peer.ID, peer.Addr) })
			}
		}
		heartbeats.Wait()
		cancel()
	}
}
