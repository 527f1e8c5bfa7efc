package orchestrator

import (
	"context"
	"slices"

	"weir/consensus/state"
	"weir/topology"
)

// retirePartitions stops pipelines from waiting for input that was local to a node that has been declared lost, such as
// files on its disk. No other node can read those partitions. To retire one is to move its claim from the pipeline's
// Claims to its Retired list, so that the pipeline can finish without that partition.
func (o *Orchestrator) retirePartitions(ctx context.Context) {
	s := o.cfg.ClusterLog.State()
	for _, p := range s.Pipelines {
		// The limit for checkpoints in one command applies to claims too.
		for batch := range slices.Chunk(claimsToRetire(s, p), state.CheckpointsMax) {
			if err := o.cfg.ClusterLog.Propose(ctx, state.Retire(p.Name, batch...)); err != nil {
				o.cfg.Log.Info("partitions not retired, trying again", "pipeline", p.Name, "err", err)
				return
			}
			for _, c := range batch {
				o.cfg.Log.Info("partition retired, since its node is permanently gone", "pipeline", p.Name, "partition", c.Partition,
					"peer", c.Holder, "read_to_its_end", c.Done)
			}
		}
	}
}

// claimsToRetire returns the claims on the local input of nodes that have been declared lost. It returns none if p.Owner
// is set, which means that a CLI command has started the pipeline and waits for its result. The pipeline could finish
// once the claims are retired, and the command would then succeed with only part of its input.
func claimsToRetire(s *state.State, p state.Pipeline) (claims []state.Claim) {
	if p.Owner != "" {
		return nil
	}
	for _, c := range p.Claims {
		// Skip a shared partition, which other nodes can read too. s.Orphaned reports whether the node that holds the claim was
		// declared lost.
		if c.Shared || !s.Orphaned(c) {
			continue
		}
		if role, _ := p.WithDraining().Role(c.Role); role.Kind == topology.KindTap {
			claims = append(claims, c)
		}
	}
	return claims
}
