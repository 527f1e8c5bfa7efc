package orchestrator

import (
	"context"
	"slices"

	"weir/consensus"
	"weir/consensus/state"
	"weir/topology"
)

// retire retires the partitions that only evicted nodes have seen. While a node runs an older release, they stay.
func (o *Orchestrator) retire(ctx context.Context, members map[topology.NodeID]member) {
	s := o.cfg.Ledger.State()
	for _, p := range s.Pipelines {
		claims := toRetire(s, p)
		if len(claims) == 0 || s.Rules < consensus.NewestRules() && !allKnow(consensus.NewestRules(), s, members) {
			continue
		}
		for batch := range slices.Chunk(claims, consensus.CheckpointsMax) {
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

// toRetire returns the claims on the input of nodes that were given up. The run of a caller keeps them, since it must not end well
// with a part of its input.
func toRetire(s *consensus.State, p consensus.Pipeline) (claims []consensus.Claim) {
	if p.Owner != "" {
		return nil
	}
	for _, c := range p.Claims {
		if c.Shared || !s.Orphaned(c) {
			continue
		}
		if role, _ := p.Whole().Role(c.Role); role.Kind == topology.KindTap {
			claims = append(claims, c)
		}
	}
	return claims
}
