package orchestrator

import (
	"context"
	"slices"

	"weir/consensus"
	"weir/consensus/state"
	"weir/topology"
)

// retirePartitions stops pipelines from waiting for input that was local to a node that has been declared lost, such as
// files on its disk. No other node can read those partitions, so it retires them: their claims move from the pipeline's
// active claims to a separate list. That requires the newest feature version (Rules), so nothing is retired while any node
// runs an older release.
func (o *Orchestrator) retirePartitions(ctx context.Context, members map[topology.NodeID]memberInfo) {
	s := o.cfg.Ledger.State() // Ledger is the Raft log.
	for _, p := range s.Pipelines {
		claims := claimsToRetire(s, p)
		if len(claims) == 0 || s.Rules < consensus.NewestRules() && !allSupport(consensus.NewestRules(), s, members) {
			continue
		}
		for batch := range slices.Chunk(claims, consensus.CheckpointsMax) { // The limit for checkpoints in one command applies to claims too.
			if err := o.cfg.Ledger.Propose(ctx, state.Retire(p.Name, batch...)); err != nil {
				o.cfg.Log.Info("partitions not retired, trying again", "pipeline", p.Name, "err", err)
				return
			}
			for _, c := range batch {
				o.cfg.Log.Info("partition retired, since its node is gone for good", "pipeline", p.Name, "partition", c.Partition,
					"peer", c.Holder, "read_to_its_end", c.Done)
			}
		}
	}
}

// claimsToRetire returns the claims on the local input of nodes that have been declared lost. If p.Owner is set, a CLI
// command has started the pipeline and waits for it. Such a pipeline keeps those claims, because the command must not
// succeed with only part of its input.
func claimsToRetire(s *consensus.State, p consensus.Pipeline) (claims []consensus.Claim) {
	if p.Owner != "" {
		return nil
	}
	for _, c := range p.Claims {
		// Shared means that other nodes can read the partition too. Orphaned means that the claim's node was declared lost.
		if c.Shared || !s.Orphaned(c) {
			continue
		}
		// Look the role up in the complete graph, which includes the roles that are draining.
		if role, _ := p.Whole().Role(c.Role); role.Kind == topology.KindTap {
			claims = append(claims, c)
		}
	}
	return claims
}
