package orchestrator

import (
	"context"
	"sync/atomic"

	"weir/consensus/state"
	"weir/node/internal/report"
	"weir/topology"
)

// Steps returns how many steps the orchestrator has started, as a sign that it is making progress. A step is an iteration
// of its main loop, a Raft proposal, a fetch of the nodes' status reports, or a change of the voters. If the count stops
// growing on a leader, the orchestrator is stuck, and package consensus makes that node give up its leadership. Steps is
// safe for concurrent use.
func (o *Orchestrator) Steps() uint64 { return o.progress.Load() }

// installProgressCounters wraps the Raft log and the function that fetches status reports, so that each proposal and each
// fetch counts as progress. Counting only loop iterations would not do: one iteration can contain any number of these,
// and so may take long although nothing is stuck.
func (o *Orchestrator) installProgressCounters() {
	o.cfg.ClusterLog = proposalCountingLog{o.cfg.ClusterLog, &o.progress}
	reports := o.cfg.Reports
	o.cfg.Reports = func(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
		o.progress.Add(1)
		return reports(ctx, ids)
	}
}

// proposalCountingLog counts each proposal as progress.
type proposalCountingLog struct {
	ClusterLog
	progress *atomic.Uint64
}

func (l proposalCountingLog) Propose(ctx context.Context, c state.Command) error {
	l.progress.Add(1)
	return l.ClusterLog.Propose(ctx, c)
}
