package runner

import (
	"context"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/topology"
)

// maxQueuedFindings is how many findings may wait for NextFindings. That allows one for each link of an edge that
// connects 16 nodes with 16 others, with a link for each pair.
const maxQueuedFindings = 256

// healthFinding is a change in how a sender on this node rates the health of a downstream node. Findings are queued so
// that they can be logged and reported outside the data path.
type healthFinding struct {
	health.Finding
	pipeline string
	edge     topology.Edge
}

// healthCallback returns the function through which an outlet of the pipeline reports its findings. The function runs
// under the outlet's lock, so it only signals other goroutines.
func (env *nodeEnv) healthCallback(pipeline string) func(topology.Edge, health.Finding) {
	return func(e topology.Edge, f health.Finding) {
		// f.Move is set if the unhealthy node owns slots of a keyed edge. Those slots can move only if the cluster ejects
		// the node, so wake the runner's main loop, which proposes that.
		if f.Move {
			wait.Notify(env.reconcileDue)
		}
		select {
		case env.findings <- healthFinding{f, pipeline, e}:
		default: // The queue is full, but the outlet's Stats still show the finding.
		}
	}
}

// NextFindings waits until the senders of this node have health findings, logs them, and returns them by pipeline. It
// returns none if ctx is done first. Only one goroutine may call it.
func (rn *Runner) NextFindings(ctx context.Context) map[string][]api.SickNode {
	found := make(map[string][]api.SickNode)
	// Take all findings that are queued. If there are none, wait for one.
	for range max(len(rn.findings), 1) {
		select {
		case f := <-rn.findings:
			rn.logFinding(f)
			found[f.pipeline] = append(found[f.pipeline], healthreport.FromFinding(f.edge.To, f.Finding))
		case <-ctx.Done():
		}
	}
	return found
}

func (env *nodeEnv) logFinding(f healthFinding) {
	log := env.Log.With("pipeline", f.pipeline, "role", f.edge.To, "peer", f.Node)
	switch {
	case f.Over: // The node has recovered.
		log.Info("peer is healthy again")
	case f.Out: // The node is ejected.
		// f.Times is how often the node has been ejected.
		log.Warn("peer is ejected from its role", "cause", f.Cause, "evidence", f.Evidence, "times", f.Times)
	default:
		log.Info("peer gets less work", "cause", f.Cause, "evidence", f.Evidence)
	}
}
