package orchestrator

import (
	"context"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/cron"
	"weir/internal/failure/exitcode"
	"weir/node/internal/report"
	"weir/topology"
)

// A pipeline with a cron schedule reads its input once at each start time. That is called a run.
//
// runPollInterval is how often the nodes of a run are polled while the Raft log still shows unfinished partitions. The log
// alone cannot tell whether the run is over, because a partition stays unfinished forever if its node has restarted with
// a different path.
const runPollInterval = 2 * time.Second

// maxClockWait is how long a schedule waits for the present to catch up with a clock that was ahead, so that no time runs
// twice. After a larger error, it continues from the present.
const maxClockWait = 24 * time.Hour

// reconcileSchedules drives the pipelines that have a cron schedule. It ends the runs that are over, and starts those
// that are due. The time of the next run is stored in the log, so a schedule survives a change of leader.
func (o *Orchestrator) reconcileSchedules(ctx context.Context) {
	o.endCompletedRuns(ctx)
	for _, p := range o.cfg.ClusterLog.State().Pipelines {
		if c, due := dueCommand(p, time.Now()); due {
			o.proposeRunChange(ctx, c)
		}
	}
}

// dueCommand returns the command that a pipeline's schedule requires now, if any: one that sets the next start time,
// or one that starts a run. If several start times have been missed, only the latest is run. The function is pure.
func dueCommand(p state.Pipeline, now time.Time) (_ state.Command, due bool) {
	hasNext := p.Runs.NextMS != 0 && !isDueTooLate(p, now)
	// MayStart returns an error if no run can start now.
	if p.Schedule.Cron == "" || hasNext && (now.UnixMilli() < p.Runs.NextMS || p.MayStart() != nil) {
		return state.Command{}, false
	}
	schedule, err := cron.Parse(p.Schedule.Cron, p.Schedule.Zone)
	switch {
	// The schedule was valid on the node that applied the pipeline, but this node's time zone database may be older and lack
	// the zone. Fail the pipeline, unless it has already failed.
	case err != nil:
		return state.Fail(p.Name, err.Error(), 1), p.Failed == nil // exit code 1
	case !hasNext:
		// The previous leader's clock may have been ahead. Avoid a time before the start of the last run.
		from := max(now.UnixMilli(), p.Runs.Newest().StartedMS)
		if from > now.Add(maxClockWait).UnixMilli() {
			from = now.UnixMilli()
		}
		return state.SetFirstDue(p, schedule.Next(time.UnixMilli(from)).UnixMilli()), true
	}
	latest := schedule.Latest(time.UnixMilli(p.Runs.NextMS), now)
	dueMS, nextMS := latest.UnixMilli(), schedule.Next(latest).UnixMilli()
	// A wrong clock may have moved the schedule back to a time that has had its run.
	if slices.ContainsFunc(p.Runs.Last, func(r state.Run) bool { return r.DueMS == dueMS }) {
		return state.SetFirstDue(p, nextMS), true
	}
	return state.StartDue(p, dueMS, nextMS, now.UnixMilli()), true
}

// isDueTooLate reports whether the stored start time comes from a clock that was more than maxClockWait ahead.
func isDueTooLate(p state.Pipeline, now time.Time) bool {
	due, limit := time.UnixMilli(p.Runs.NextMS), now.Add(maxClockWait)
	if !due.After(limit) {
		return false
	}
	schedule, err := cron.Parse(p.Schedule.Cron, p.Schedule.Zone)
	return err == nil && due.After(schedule.Next(limit))
}

// endCompletedRuns ends the runs that have failed or finished. A schedule may also submit a job at each start time, instead
// of running the pipeline's taps. The Raft state machine itself ends such a run when the job ends.
func (o *Orchestrator) endCompletedRuns(ctx context.Context) {
	s := o.cfg.ClusterLog.State()
	pollAll := time.Since(o.runsPolledAt) >= runPollInterval
	var toPoll []state.Pipeline
	for _, p := range s.Pipelines {
		switch {
		// Reads is true if the schedule runs the pipeline's taps.
		case !p.Schedule.Reads() || !p.Runs.Running():
		case p.Failed != nil && o.fetchRunReports(ctx, s, p).Pipeline(s, p, nil).FinishingCalls:
		case p.Failed != nil:
			o.proposeRunChange(ctx, state.EndRun(p, time.Now().UnixMilli(), "")) // The pipeline's failure serves as the reason.
		case pollAll || !slices.ContainsFunc(p.Claims, func(c state.Claim) bool { return !c.Done }):
			toPoll = append(toPoll, p)
		}
	}
	if len(toPoll) == 0 {
		return
	}
	reports := o.fetchRunReports(ctx, s, toPoll...)
	if pollAll {
		o.runsPolledAt = time.Now()
	}
	for _, p := range toPoll {
		// Unstartable returns a reason if a role has failed to start, and no other node can do its work.
		if reason := reports.Unstartable(s, p); reason != "" {
			o.proposeRunChange(ctx, state.Fail(p.Name, reason, 1))
		} else if reports.RunFinished(s, p) {
			o.finishRun(ctx, p.Name)
		}
	}
}

// finishRun ends a run that appears to be finished. Its result depends on whether there were dead letters. The nodes
// report at different moments, so a role may have produced its last dead letter just after its report. finishRun therefore
// fetches the reports again.
func (o *Orchestrator) finishRun(ctx context.Context, name string) {
	s := o.cfg.ClusterLog.State()
	p, _ := s.Pipeline(name)
	if reports := o.fetchRunReports(ctx, s, p); reports.RunFinished(s, p) {
		// A run fails if its output is incomplete, because files were unreadable or lines became dead letters. RunLacks returns
		// the reason and the exit code for that, or zero values if the output is complete.
		failure := reports.RunLacks(s, p)
		if o.cfg.Audit != nil {
			switch isPending, reason := o.cfg.Audit(ctx, name); {
			case isPending: // The next poll finds the run finished again.
				return
			case reason != "":
				failure = state.Failure{Reason: reason, ExitCode: exitcode.Config}
			}
		}
		c := state.EndRun(p, time.Now().UnixMilli(), failure.Reason)
		c.Run.ExitCode = failure.ExitCode
		o.proposeRunChange(ctx, c)
	}
}

// fetchRunReports fetches the status reports of all nodes that take part in the given pipelines. A report.Survey is
// such a set of reports.
func (o *Orchestrator) fetchRunReports(ctx context.Context, s *state.State, pipelines ...state.Pipeline) report.Survey {
	var ids []topology.NodeID
	for _, n := range s.Roster {
		if slices.ContainsFunc(pipelines, func(p state.Pipeline) bool { return report.TakesPart(n, p) }) {
			ids = append(ids, n.ID)
		}
	}
	// Keep caches the new reports, and adds the last known report of each node that did not respond.
	return o.runReports.Keep(s, o.cfg.Reports(ctx, ids))
}

func (o *Orchestrator) proposeRunChange(ctx context.Context, c state.Command) {
	if err := o.cfg.ClusterLog.Propose(ctx, c); err != nil {
		o.cfg.Log.Info("runs not changed, trying again", "pipeline", c.Name, "err", err)
	}
}
