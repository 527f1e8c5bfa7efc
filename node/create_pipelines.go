package node

import (
	"context"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/plan/rerun"
	"weir/topology"
)

// createPipelines proposes each of Config.Pipelines until the Raft log contains it.
func (n *Node) createPipelines(ctx context.Context) error {
	for _, p := range n.cfg.Pipelines {
		has := func(s *state.State) bool { _, ok := s.Pipeline(p.Name); return ok }
		if has(n.consensus.State()) {
			continue
		}
		if err := n.consensus.ProposeUntil(ctx, n.createCommand(ctx, p), has); err != nil {
			return err
		}
	}
	// Upgrade the pipelines that already existed.
	for _, p := range n.cfg.Pipelines {
		existing, _ := n.consensus.State().Pipeline(p.Name)
		// A pipeline that was created by an older release has no stored plan. Proposing the same pipeline again adds one.
		// That needs a leader, so first wait until Quorum reports one. Moved signals changes to the state.
		if existing.PlanFingerprint == "" && p.PlanFingerprint != "" && wait.Until(ctx, n.consensus.Moved, n.consensus.Quorum) == nil {
			_ = n.consensus.Propose(ctx, n.createCommand(ctx, p)) // the next start or apply retries
		}
	}
	return nil
}

// createCommand returns the command that creates p. If p has a stored plan, that plan protects the dead letters of an
// earlier pipeline with the same name from a later start over.
func (n *Node) createCommand(ctx context.Context, p topology.Pipeline) state.Command {
	fingerprint, hasPlan := rerun.ParseFingerprint(p.PlanFingerprint)
	if !hasPlan {
		return state.Create(p)
	}
	// Before this incarnation is admitted, the local roster may lack the nodes that store the dead letters.
	_ = n.waitForAdmission(ctx) // If ctx is done, the proposal fails too.
	if existing, _ := n.consensus.State().Pipeline(p.Name); existing.PlanFingerprint == "" {
		fingerprint.LettersKeptMS = n.deadLetters.NewestTimeMS(ctx, p.Name)
		p.PlanFingerprint = fingerprint.Encode()
	}
	return state.Create(p)
}
