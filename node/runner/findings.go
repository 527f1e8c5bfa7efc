package runner

import (
	"context"

	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/topology"
)

// findingsMax is how many findings may wait to be told. It is one for each link of the largest edge.
const findingsMax = 256

// finding is a change in what a sender of this node thinks of a node downstream.
type finding struct {
	health.Finding
	pipeline string
	edge     topology.Edge
}

// onHealth returns the OnHealth of an outlet. That runs under the outlet's lock, so it leaves the work to other goroutines.
func (c *common) onHealth(pipeline string) func(topology.Edge, health.Finding) {
	return func(e topology.Edge, f health.Finding) {
		if f.Move {
			wait.Notify(c.again)
		}
		select {
		case c.findings <- finding{f, pipeline, e}:
		default: // The outlet's Stats still have it.
		}
	}
}

// NextFindings waits until the senders of this node have findings, logs them, and returns them by pipeline. It returns none if ctx
// ends first. Only one goroutine may call it.
func (rn *Runner) NextFindings(ctx context.Context) map[string][]api.SickNode {
	found := make(map[string][]api.SickNode)
	for range max(len(rn.findings), 1) {
		select {
		case f := <-rn.findings:
			rn.tell(f)
			found[f.pipeline] = append(found[f.pipeline], healthreport.FromFinding(f.edge.To, f.Finding))
		case <-ctx.Done():
		}
	}
	return found
}

// tell logs a finding.
func (c *common) tell(f finding) {
	log := c.Log.With("pipeline", f.pipeline, "role", f.edge.To, "peer", f.Node)
	switch {
	case f.Over:
		log.Info("peer is healthy again")
	case f.Out:
		log.Warn("peer is taken out of its role", "cause", f.Cause, "evidence", f.Evidence, "times", f.Times)
	default:
		log.Info("peer gets less work", "cause", f.Cause, "evidence", f.Evidence)
	}
}
