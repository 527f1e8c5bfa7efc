package admin

import (
	"context"
	"slices"
	"time"

	"weir/internal/fieldprune"
	"weir/node/api"
	"weir/topology"
)

// prunedWait is how long a change of edges waits for the pruned records in flight. It is below the time that a client waits.
const prunedWait = 5 * time.Second

// stopPruning has the node's taps leave all further lines whole, and returns their gates.
func stopPruning(cfg *Config) (gates []*fieldprune.Gate) {
	for _, r := range cfg.Runner.Roles {
		if r.Pruning != nil {
			r.Pruning.Close()
			gates = append(gates, r.Pruning)
		}
	}
	return gates
}

// awaitWholeLines returns when no pruned record can take an edge that p adds.
func (a *Admin) awaitWholeLines(ctx context.Context, p topology.Pipeline) error {
	old, _ := a.cfg.Consensus.State().Pipeline(p.Name)
	if slices.Equal(old.Graph.Edges, p.Graph.Edges) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, prunedWait)
	defer cancel()
	for _, gate := range stopPruning(&a.cfg) {
		if gate.Lasts() {
			return api.Conflict.Errorf("pipeline %s has skipped unread columns of Parquet, so its edges cannot change: run the new file instead", p.Name)
		}
		if gate.Wait(ctx) != nil {
			return api.Conflict.Errorf("pipeline %s must finish the records in flight before its edges change: resume what is paused, and apply again", p.Name)
		}
	}
	return nil
}
