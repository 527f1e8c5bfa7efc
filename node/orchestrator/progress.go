package orchestrator

import (
	"context"
	"sync/atomic"

	"weir/consensus"
	"weir/node/report"
	"weir/topology"
)

// Steps returns a progress counter. The orchestrator runs a reconciliation loop, and the counter is the number of loop
// iterations, Raft proposals, fetches of the nodes' status reports and voter changes that it has started. If the counter
// stalls on a leader, the orchestrator is stuck, and package consensus makes the leader step down. Steps is safe for
// concurrent use.
func (o *Orchestrator) Steps() uint64 { return o.progress.Load() }

// installProgressCounters wraps the dependencies in the config so that each proposal and each fetch of reports counts
// as progress. Counting only loop iterations would not do, because one iteration can contain any number of these.
func (o *Orchestrator) installProgressCounters() {
	o.cfg.Ledger = proposalCountingLog{o.cfg.Ledger, &o.progress}
	reports := o.cfg.Reports
	o.cfg.Reports = func(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
		o.progress.Add(1)
		return reports(ctx, ids)
	}
}

// proposalCountingLog counts each proposal as progress. In this package, Ledger is the interface to the Raft log.
type proposalCountingLog struct {
	Ledger
	progress *atomic.Uint64
}

func (l proposalCountingLog) Propose(ctx context.Context, c consensus.Command) error {
	l.progress.Add(1)
	return l.Ledger.Propose(ctx, c)
}
