package node

import (
	"context"

	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/peers"
	"weir/topology"
)

// The leader admits no start of a node while its gossip knows a later one, even a dead one. The log has no trace of a node that died,
// and gossip does not tell a new member of the dead. So a node that is not admitted asks the leader.

// callLastBoot asks for the boot number of the last start of a node that has gone.
const callLastBoot = "last-boot"

// answerLastBoot returns 0 if the node lives, or is unknown.
func (n *Node) answerLastBoot(_ context.Context, id topology.NodeID) (uint64, error) {
	for _, m := range n.gossip.Members() {
		if m.ID == id && m.State != gossip.StateAlive {
			return m.Boot, nil
		}
	}
	return 0, nil
}

// awaitLaterStart returns an error if this node is not admitted because a later start of its name has died.
func (n *Node) awaitLaterStart(ctx context.Context) error {
	outside := func() bool {
		known, _ := n.consensus.State().Node(n.self.ID)
		return known.Boot != n.self.Boot
	}
	for wait.Until(ctx, n.consensus.Changed, outside) == nil && wait.Sleep(ctx, duplicateEvery) == nil {
		if !outside() || n.runner.Leaving() {
			continue
		}
		switch boot := n.lastBoot(ctx); {
		case boot <= n.self.Boot:
		case n.newcomer:
			return n.startAfter(boot)
		default:
			return &DuplicateError{ID: n.self.ID, Kept: true}
		}
	}
	return nil
}

// lastBoot asks the leader about this node's name. It returns 0 if there is no answer, as from a release before 0.5.0.
func (n *Node) lastBoot(ctx context.Context) uint64 {
	leader := n.consensus.State().Leader
	if leader == "" || leader == n.self.ID {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, nameWait)
	defer cancel()
	boot, err := peers.AskOne[uint64](ctx, n.peers, leader, callLastBoot, n.self.ID)
	if err != nil {
		return 0
	}
	return boot
}
