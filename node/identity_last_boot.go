package node

import (
	"context"

	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/internal/peers"
	"weir/topology"
)

// Each incarnation of a node has a boot number, which grows with each start. The leader does not add a node to the
// roster while gossip remembers an incarnation with the same ID and a higher number, even a dead one. The rejected node
// cannot find that out by itself: the Raft log has no trace of a node that died, and gossip does not report dead
// members to a new one. So a node that is not admitted to the roster queries the leader, rather than waiting forever.

// lastBootCall is the name of the RPC between nodes that returns the last boot number of a node that is no longer running.
const lastBootCall = "last-boot"

// handleLastBoot serves lastBootCall. It returns 0 if the node is alive or unknown.
func (n *Node) handleLastBoot(_ context.Context, id topology.NodeID) (uint64, error) {
	for _, m := range n.gossip.Members() {
		if m.ID == id && m.State != gossip.StateAlive {
			return m.Boot, nil
		}
	}
	return 0, nil
}

// watchForNewerBoot returns an error, which stops the node, if the node is not being admitted because a later
// incarnation with its ID has died. It returns nil when ctx is done.
func (n *Node) watchForNewerBoot(ctx context.Context) error {
	notAdmitted := func() bool {
		entry, _ := n.consensus.State().Node(n.self.ID)
		return entry.Boot != n.self.Boot
	}
	// While the roster does not list this incarnation, query the leader periodically. The interval is shared with the check
	// for a running node that has the same ID.
	for wait.Until(ctx, n.consensus.Changed, notAdmitted) == nil && wait.Sleep(ctx, duplicateProbeInterval) == nil {
		if !notAdmitted() || n.runner.Leaving() { // Leaving means that this node is shutting down.
			continue
		}
		switch boot := n.queryLastBoot(ctx); {
		case boot <= n.self.Boot:
		case n.startedWithoutLog:
			// The node started without a Raft log, so it is a fresh node that merely reuses the ID, and has no stored state that
			// could be outdated. It exits, and its next start uses a higher boot number.
			return n.restartAboveBoot(boot)
		default:
			// The node started from an existing data directory, but a later incarnation has run since that directory was written.
			// Its state is therefore outdated. Kept tells the error that the ID came from such a directory.
			return &DuplicateError{ID: n.self.ID, Kept: true}
		}
	}
	return nil
}

// queryLastBoot sends lastBootCall for this node's ID to the leader. It returns 0 if the call fails.
func (n *Node) queryLastBoot(ctx context.Context) uint64 {
	leader := n.consensus.State().Leader
	if leader == "" || leader == n.self.ID {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, idCheckTimeout)
	defer cancel()
	// AskOne sends an RPC to a single node, and waits for the response.
	boot, err := peers.AskOne[uint64](ctx, n.peers, leader, lastBootCall, n.self.ID)
	if err != nil {
		return 0
	}
	return boot
}
