package node

import (
	"context"
	"weir/consensus/state"
)

// Dismiss removes a temporary pipeline: one that a command such as "weir run --join" has added to the cluster for as long
// as the command runs. The command runs a temporary node of its own, which is the pipeline's Owner.
//
// If abort is set, the pipeline is failed first, so that all nodes stop its programs and drop the records in flight.
// Dismiss returns once the removal is in the Raft log, which may be before the cluster has finished cleaning up.
func (n *Node) Dismiss(ctx context.Context, pipeline string, abort bool) error {
	p, exists := n.consensus.State().Pipeline(pipeline)
	proposeUntil := func(c state.Command, done func(state.Pipeline) bool) error {
		return n.consensus.ProposeUntil(ctx, c, func(s *state.State) bool {
			current, exists := s.Pipeline(pipeline)
			return !exists || done(current)
		})
	}
	if exists && p.Owner != "" && p.Owner != n.self.ID {
		// The pipeline was left behind by the node of another command. Normally the leader removes such a pipeline, and declares
		// its owner lost at the same time. Here this node removes the pipeline, so it must also declare the owner lost. A
		// temporary node always has boot number 1. If the proposal fails, the only effect is a stale row in the status.
		defer n.consensus.Propose(ctx, state.GiveUp(p.Owner, 1))
	}
	if exists && abort {
		fail := state.Fail(pipeline, "the command that ran it has ended", 1) // 1 is the exit code
		if err := proposeUntil(fail, func(p state.Pipeline) bool { return p.Failed != nil }); err != nil {
			return err
		}
	}
	return proposeUntil(state.Remove(pipeline, p.Version), func(p state.Pipeline) bool { return p.Removed })
}
