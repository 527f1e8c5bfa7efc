package admin

import (
	"context"
	"slices"
	"time"

	"weir/internal/record/fieldprune"
	"weir/node/api"
	"weir/topology"
)

// prunedDrainTimeout is how long a change of edges waits for pruned records in flight, from which a tap has removed the
// fields that no role reads. It is shorter than the timeout of the API client that requested the change, so that the
// client receives the error.
const prunedDrainTimeout = 5 * time.Second

// stopPruning makes this node's taps emit complete lines from here on. Each tap that can prune has a fieldprune.Gate, a
// switch whose Close method turns pruning off for good. stopPruning returns these gates, on which the caller can wait
// until the pruned records in flight are acked.
func stopPruning(cfg *Config) (gates []*fieldprune.Gate) {
	for _, r := range cfg.Runner.Roles {
		if r.Pruning != nil {
			r.Pruning.Close()
			gates = append(gates, r.Pruning)
		}
	}
	return gates
}

// drainPrunedRecords makes it safe to apply the edges of p. As an optimization, a tap may prune the fields that no
// downstream role reads. A new edge could lead to a role that needs those fields, so if the edges change, pruning stops
// and the pruned records in flight must be acked first.
func (a *Admin) drainPrunedRecords(ctx context.Context, p topology.Pipeline) error {
	old, _ := a.cfg.Consensus.State().Pipeline(p.Name)
	if slices.Equal(old.Graph.Edges, p.Graph.Edges) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, prunedDrainTimeout)
	defer cancel()
	for _, gate := range stopPruning(&a.cfg) {
		// Lasts reports whether pruning outlasts Close, which it does in a data directory, and once a tap has skipped columns of
		// a Parquet file. A tap that reads those rows again must prune them again. Waiting for the records in flight is then not enough.
		if gate.Lasts() {
			return api.Conflict.Errorf("pipeline %s has skipped unread columns, so its edges cannot change: run the new file instead", p.Name)
		}
		if gate.Stored() == nil && gate.Wait(ctx) != nil {
			return api.Conflict.Errorf("pipeline %s must finish the records in flight before its edges change: resume what is paused, and apply again", p.Name)
		}
	}
	return nil
}
