package runner

import (
	"context"

	"weir/internal/base/health"
	"weir/internal/base/wait"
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
			wait.Raise(c.again)
		}
		select {
		case c.findings <- finding{f, pipeline, e}:
		default: // The outlet's Stats still have it.
		}
	}
}

// tellFindings tells each finding, until ctx is done.
func (c *common) tellFindings(ctx context.Context) {
	for {
		select {
		case f := <-c.findings:
			c.tell(f)
		case <-ctx.Done():
			return
		}
	}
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
