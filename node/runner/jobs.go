package runner

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/jobs"
	"weir/internal/step"
	"weir/stream"
	"weir/topology"
)

// jobTap is a jobs.Tap, or a tap that wraps one. It stands for the tap that In makes, so it has no place in connector.TapCapabilities.
type jobTap interface {
	In(log jobs.Log, pipeline string) stream.Tap
}

// withJobs gives a tap: jobs and a sink: result the log, and has the dead letters of jobs noted there.
func (rn *Runner) withJobs(p consensus.Pipeline, cfg Role) Role {
	if t, ok := cfg.Tap.(jobTap); ok {
		cfg.Tap = t.In(jobLog{rn.Consensus, rn}, p.Name)
	}
	if s, ok := cfg.Sink.(*jobs.Sink); ok {
		cfg.Sink = s.In(rn.Consensus, p.Name)
	}
	return cfg
}

// stamp returns what notes the steps of the jobs of a pipeline; nil: the pipeline has no jobs.
func (c *common) stamp(p consensus.Pipeline, role string) func(*stream.Record, map[string]string, time.Time) map[string]string {
	if !jobs.HasJobTap(p.Pipeline) {
		return nil
	}
	return jobs.Stamp(role, string(c.Self.ID))
}

// handler returns the handler of a role, which may work on jobs.
func (c *common) handler(p consensus.Pipeline, role string, h stream.Handler) stream.Handler {
	if h == nil || !jobs.HasJobTap(p.Pipeline) {
		return h
	}
	return c.Jobs.Handler(c.Consensus, p.Name, role, h)
}

// statefulBatchBytes ends a batch of a step with state. A dedupe needs about 200 bytes of memory for each line.
const statefulBatchBytes = 1 << 20

// batchOf returns the limits of a role's batches; 0: the default. A job cannot end before its whole batch is handed on, and the log has
// room for few results of open jobs. So a handler gets one job at a time, and the result sink as many as one command holds.
func batchOf(p consensus.Pipeline, r topology.Role, cfg Role) (records, bytes int) {
	if step.KindOfRole(r).Stateful {
		return 0, statefulBatchBytes
	}
	if _, results := cfg.Sink.(*jobs.Sink); results {
		return consensus.NewsMax, jobs.WriteBytes
	}
	if cfg.Handler != nil && jobs.HasJobTap(p.Pipeline) {
		return 1, 0
	}
	return 0, 0
}

// deadOf returns what keeps the dead letters of a pipeline. Those of a caller's run have no other place than the caller.
func (c *common) deadOf(p consensus.Pipeline) func(context.Context, stream.Letter) error {
	if p.Owner != "" {
		owner, _ := c.Consensus.State().Node(p.Owner)
		if slices.Contains(owner.Tags, topology.TagKeeps) {
			return c.DeadOfCaller
		}
		return nil
	}
	if jobs.HasJobTap(p.Pipeline) {
		return jobs.Failed(c.Consensus, string(c.Self.ID), c.Dead)
	}
	return c.Dead
}
