package node

import (
	"context"
	"slices"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/internal/exitcode"
)

// checkVoters ends an ephemeral node that finds a voter of an older release. Such a leader would give it state, and wait for it for ever.
func (n *Node) checkVoters(ctx context.Context) error {
	if !n.cfg.Ephemeral {
		return nil
	}
	var voters []gossip.Member
	_ = wait.Until(ctx, n.gossip.Changed, func() bool { // If the node ends first, there are none.
		voters = slices.DeleteFunc(n.gossip.Members(), func(m gossip.Member) bool { return !m.Voter || m.State != gossip.StateAlive })
		return len(voters) > 0
	})
	for _, m := range voters {
		if m.Rules <= consensus.RulesQueue {
			return exitcode.Errorf(exitcode.Config, "--ephemeral needs release 0.5.0 on all voters, and node %s has an older one: upgrade it first", m.ID)
		}
	}
	return nil
}
