package orchestrator

import (
	"context"
	"sync/atomic"

	"weir/consensus"
	"weir/node/report"
	"weir/topology"
)

// Steps returns a progress counter: the number of rounds, proposals, report fetches and voter changes that the
// orchestrator has started. If the counter stalls on a leader, the orchestrator is stuck, and package consensus makes
// the leader step down. Steps is safe for concurrent use.
func (o *Orchestrator) Steps() uint64 { return o.steps.Load() }

// installStepCounters wraps the dependencies in the config so that each proposal and each fetch of reports counts as a
// step. Counting only rounds would not do, because one round can contain any number of these.
func (o *Orchestrator) installStepCounters() {
	o.cfg.Ledger = stepCountingLog{o.cfg.Ledger, &o.steps}
	reports := o.cfg.Reports
	o.cfg.Reports = func(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
		o.steps.Add(1)
		return reports(ctx, ids)
	}
}

// stepCountingLog wraps the replicated log to count each proposal as a step.
type stepCountingLog struct {
	Ledger
	steps *atomic.Uint64
}

func (l stepCountingLog) Propose(ctx context.Context, c consensus.Command) error {
	l.steps.Add(1)
	return l.Ledger.Propose(ctx, c)
}
