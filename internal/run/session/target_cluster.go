package session

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/run"
	"weir/internal/run/runmonitor"
	"weir/internal/run/supervisor"
	"weir/internal/state/cachestore"
	"weir/node/api"
)

// RunOnCluster runs the pipeline for --join and --on. Roles that can be shipped run on the other machines, and the rest
// run on a temporary node in this process. cfg supplies that node's memory budget and logger, and the Go code of its
// roles.
func (s *Session) RunOnCluster(ctx context.Context, cfg run.Config, target run.Cluster) error {
	var result supervisor.Outcome
	// The summary already lists the unhealthy nodes.
	target.OnUnhealthy = nil
	target.JoinWait = s.Watchdog.Timeout
	cfg.Plan, cfg.Node.Socket = s.Plan, s.Socket
	// Caller is the data directory of the temporary node, in which it stores its tap positions and dead letters.
	cfg.Node.Caller = s.callerDir
	// AnswersDir is where the node stores the response cache.
	cfg.Node.AnswersDir = cachestore.DirPath(s.DataDir)
	cfg.Adapt = s.limit.attachQuota
	cfg.Env.RunDir, cfg.Env.AllowDuplicates, cfg.Env.HeldSinks = s.DataDir, s.AllowDuplicates, s.outputs.staged()
	s.replay.setPipelineInCluster(s.clusterPipelineName())
	// result.Cut means that the run was cut short with records in flight. Assume so until the target reports a drain.
	result.Cut = true
	// The target calls Applying just before it submits the pipeline to the cluster. From then on, the session must record
	// the run as started.
	target.Applying = func() { s.outcome.Unstarted = false }
	target.Drained = func() { result.Cut = false }
	ctx, drain := context.WithCancelCause(ctx)
	defer drain(nil)
	// cfg.Look is called with each status that is polled from the cluster.
	cfg.Look = func(st api.Status) error {
		// The cluster may be shared. Reduce the status to this run's pipeline, its nodes, and the elections during the run.
		st = s.filterStatus(st)
		st.Nodes = slices.DeleteFunc(slices.Clone(st.Nodes), func(n api.Node) bool {
			return !slices.ContainsFunc(st.Roles, func(role api.Role) bool { return role.Node == n.ID })
		})
		// Keep the last election before the run's start time (Began), and all later ones.
		for len(st.Elections) > 1 && st.Elections[1].CommittedMS < s.Began.UnixMilli() {
			st.Elections = st.Elections[1:]
		}
		p := runmonitor.PipelineOf(st, s.Name)
		if s.observeDeadLetters(st) {
			drain(exitcode.ErrInterrupted)
		}
		// Keep the status for the run's summary. Its counts are exact only if the pipeline has finished.
		result.Last, result.Exact = &st, p.State == "finished"
		s.nodeCount = max(s.nodeCount, len(st.Nodes))
		if result.Exact || time.Since(s.polledAt) >= run.MaxPollInterval {
			s.recordStatus(st, p)
		}
		if p.State != "failed" && s.limit.checkReached(st, p) {
			result.Cut, result.Exact = false, true
			return runmonitor.ErrDone
		}
		return s.awaitReplay(p, st.Quorum)
	}
	result.Err = run.Run(ctx, cfg, target)
	failed, ok := errors.AsType[*runmonitor.FailedError](result.Err)
	if ok && s.DataDir != "" {
		failed.Pipeline.Name = s.Name
		result.Err = s.failureError(failed.Pipeline)
	}
	return s.finishRun(result)
}

// awaitReplay drives the dead letter replay of --replay-dead. It keeps the run from ending until a status was polled
// after the replay, so that the final counts include the replayed records.
func (s *Session) awaitReplay(p api.Pipeline, quorum bool) error {
	if !s.replay.hasWork() || p.State == "failed" {
		return nil
	}
	// In this function, s.sawFinished means that the replay had already ended at the previous poll. startOrPoll starts the
	// replay once there is a quorum, and returns true until the replay has ended.
	replayCounted := s.sawFinished
	s.sawFinished = !s.replay.startOrPoll(s.Socket, quorum)
	if p.State == "finished" && !replayCounted {
		return runmonitor.ErrKeepWatching
	}
	return nil
}

// clusterPipelineName returns the name under which the pipeline is stored in the cluster's replicated log.
func (s *Session) clusterPipelineName() string {
	// With a data directory, each rerun is stored under a name of its own, such as "etl~2", which callerDir.Pass holds.
	// Without one, that field is empty.
	return cmp.Or(s.callerDir.Pass, s.Plan.File().Pipeline.Name)
}

// filterStatus removes all other pipelines from a status, and renames this run's pipeline to its name in the file,
// which is the only name that the user knows.
func (s *Session) filterStatus(st api.Status) api.Status {
	clusterName := s.clusterPipelineName()
	st.Pipelines = selectAndRename(st.Pipelines, clusterName, s.Name, func(p *api.Pipeline) *string { return &p.Name })
	st.Edges = selectAndRename(st.Edges, clusterName, s.Name, func(e *api.Edge) *string { return &e.Pipeline })
	st.Roles = selectAndRename(st.Roles, clusterName, s.Name, func(r *api.Role) *string { return &r.Pipeline })
	return st
}

// selectAndRename returns copies of the entries whose name is oldName, with that name changed to newName.
func selectAndRename[T any](list []T, oldName, newName string, name func(*T) *string) (kept []T) {
	for _, x := range list {
		if n := name(&x); *n == oldName {
			*n = newName
			kept = append(kept, x)
		}
	}
	return kept
}
