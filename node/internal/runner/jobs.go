package runner

import (
	"context"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/jobs"
	"weir/internal/record/takeover"
	"weir/internal/roleconfig"
	"weir/internal/step"
	"weir/stream"
	"weir/topology"
)

// jobTap is implemented by jobs.Tap and by taps that wrap one. Jobs are stored in the Raft log, which is not available
// yet when roles are built. Such a tap is therefore only a placeholder, which bindJobs replaces with the real tap.
type jobTap interface {
	// In returns the real tap, which reads the jobs of a pipeline from the Raft log.
	In(log jobs.Log, pipeline string) stream.Tap
}

// bindJobs connects the ends of a pipeline that processes jobs to the Raft log, which is where jobs and their results
// are stored. It applies to roles with "tap: jobs" or "sink: result", and returns other roles unchanged.
func (rn *Runner) bindJobs(p state.Pipeline, cfg roleconfig.Role) roleconfig.Role {
	if t, ok := cfg.Tap.(jobTap); ok {
		cfg.Tap = t.In(jobTapCluster{rn.Consensus, rn}, p.Name)
	}
	if s, ok := cfg.Sink.(*jobs.Sink); ok {
		cfg.Sink = s.In(rn.Consensus, p.Name) // In returns the real sink, which commits results to the log.
	}
	return cfg
}

// jobHeaderFunc returns a function that computes the headers of a role's output. It copies the job's headers from the
// input record, and adds one that says when and on which node the role processed the job. jobHeaderFunc returns nil if
// the pipeline takes no jobs.
func (env *nodeEnv) jobHeaderFunc(p state.Pipeline, role string) func(*stream.Record, map[string]string, time.Time) map[string]string {
	if !jobs.HasJobTap(p.Pipeline) {
		return nil
	}
	return jobs.JobHeaderHook(role, string(env.Self.ID))
}

// wrapJobHandler wraps h so that the node tracks the jobs it works on. It returns h itself if the pipeline takes no
// jobs.
func (env *nodeEnv) wrapJobHandler(p state.Pipeline, role string, h stream.Handler) stream.Handler {
	if h == nil || !jobs.HasJobTap(p.Pipeline) {
		return h
	}
	tracked := env.Jobs.Handler(env.Consensus, p.Name, role, h)
	if queue, hasQueue := h.(queueingHandler); hasQueue && followsHandler(p.Pipeline, role) {
		return queueingJobHandler{tracked, queue}
	}
	return tracked
}

// queueingHandler is a handler in which records can wait for a process.
type queueingHandler interface {
	takeover.SlotReporter
	Hungry() bool
}

// queueingJobHandler shows an inlet how many records a wrapped handler can start. The others then wait at their sender, which
// serves jobs in turn.
type queueingJobHandler struct {
	stream.Handler
	queueingHandler
}

// followsHandler reports whether a role gets records that another has made, so that one job may have many of them.
func followsHandler(p topology.Pipeline, role string) bool {
	return slices.ContainsFunc(p.Graph.In(role), func(e topology.Edge) bool {
		from, _ := p.Role(e.From)
		return from.Kind != topology.KindTap
	})
}

// maxStatefulBatchBytes limits the batches of a step with state, whose memory grows with the lines in a batch. The step
// `dedupe`, for example, needs about 200 bytes for each line.
const maxStatefulBatchBytes = 1 << 20

// batchLimits returns the most records and bytes that a role may process in one batch. 0 means the default limit.
//
// Jobs need small batches. No record is acked before the outputs of its entire batch have been sent, so no job in the
// batch can finish until then. Meanwhile the Raft log has to hold the results of those unfinished jobs, and it has space
// for only a few. A handler therefore gets one job at a time, and the result sink as many as fit into one Raft command.
//
// A role with side effects also gets one record at a time. Outputs are journaled when their batch ends, so a kill during
// one slow call would repeat the finished calls of its batch.
func batchLimits(p state.Pipeline, r topology.Role, cfg roleconfig.Role) (records, bytes int) {
	if step.KindOfRole(r).Stateful {
		return 0, maxStatefulBatchBytes
	}
	if _, isResultSink := cfg.Sink.(*jobs.Sink); isResultSink {
		return state.JobUpdatesMax, jobs.WriteBytes // the most job results that one Raft command can hold, and their total size
	}
	if cfg.Handler != nil && (cfg.NonIdempotent || jobs.HasJobTap(p.Pipeline)) {
		return 1, 0
	}
	return 0, 0
}

// deadLetterFunc returns the function that stores the dead letters of a pipeline, or nil if they cannot be stored.
func (env *nodeEnv) deadLetterFunc(p state.Pipeline) func(context.Context, stream.Letter) error {
	// If a CLI command such as "weir run" is running the pipeline, p.Owner is that command's own node, called the caller.
	// The dead letters can then be stored only there, and only if the caller has a data directory.
	if p.Owner != "" {
		owner, _ := env.Consensus.State().Node(p.Owner)
		// The caller advertises its data directory with the tag TagKeeps.
		if slices.Contains(owner.Tags, topology.TagKeeps) {
			return env.DeadLetters.Write // sends a dead letter to the caller
		}
		return nil
	}
	var write func(context.Context, stream.Letter) error
	if env.StoresDeadLetters {
		write = env.DeadLetters.Write
	}
	if jobs.HasJobTap(p.Pipeline) {
		// A dead letter of a job is also committed as that job's failure.
		return jobs.WithJobFailures(env.Consensus, string(env.Self.ID), write)
	}
	return write
}
