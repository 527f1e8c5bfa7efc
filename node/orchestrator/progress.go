package orchestrator

import (
	"context"
	"sync/atomic"

	"weir/consensus"
	"weir/node/report"
	"weir/topology"
)

// Steps counts the rounds, proposals, surveys and changes of voters that the orchestrator has begun. If it stands still on a leader, the
// orchestrator is stuck. It may be called concurrently.
func (o *Orchestrator) Steps() uint64 { return o.steps.Load() }

// countSteps makes each proposal and survey a step, since a round may have any number of them.
func (o *Orchestrator) countSteps() {
	o.cfg.Ledger = countingLedger{o.cfg.Ledger, &o.steps}
	reports := o.cfg.Reports
	o.cfg.Reports = func(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
		o.steps.Add(1)
		return reports(ctx, ids)
	}
}

type countingLedger struct {
	Ledger
	steps *atomic.Uint64
}

func (l countingLedger) Propose(ctx context.Context, c consensus.Command) error {
	l.steps.Add(1)
	return l.Ledger.Propose(ctx, c)
}
