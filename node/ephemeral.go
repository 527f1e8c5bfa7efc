package node

import (
	"context"
	"slices"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
)

// checkEphemeralSupport returns an error, which stops the node, if this node is ephemeral and a voter runs a release
// before 0.5.0. Such a voter does not know that an ephemeral node may disappear with its disk. As leader, it would assign
// state to the node, and then wait forever for it to come back. The check is made once, when gossip first reports a live
// voter.
func (n *Node) checkEphemeralSupport(ctx context.Context) error {
	if !n.cfg.Ephemeral {
		return nil
	}
	var voters []gossip.Member
	_ = wait.Until(ctx, n.gossip.Changed, func() bool { // voters stays empty if the node stops first
		voters = slices.DeleteFunc(n.gossip.Members(), func(m gossip.Member) bool { return !m.Voter || m.State != gossip.StateAlive })
		return len(voters) > 0
	})
	for _, m := range voters {
		// m.Rules is the voter's feature version. RulesQueue is the feature version of release 0.4.0, the last release without
		// ephemeral nodes.
		if m.Rules <= state.RulesQueue {
			return exitcode.Errorf(exitcode.Config, "--ephemeral needs release 0.5.0 on all voters, and node %s has an older one: upgrade it first", m.ID)
		}
	}
	return nil
}
