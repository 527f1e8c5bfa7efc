package admin

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/clockskew"
	"weir/topology"
)

// overdueThreshold is how late a scheduled run must be before it is logged as overdue, and also the interval of that
// check. An election takes far less time.
const overdueThreshold = time.Minute

// logFailures writes failures to the node's log output, so that they are visible even if no command is watching the
// pipeline. It follows the replicated state until ctx is done, and logs failed pipelines, and scheduled runs that failed,
// were skipped or are overdue. Every node logs them, so that an operator can watch the system log of any machine.
func (a *Admin) logFailures(ctx context.Context) {
	l := failureLogger{log: a.cfg.Log, startedByCLIRun: a.cfg.Supervised, startedAt: time.Now()}
	tick := time.Tick(overdueThreshold)
	// A node that has just started applies old Raft entries, whose failures may be long resolved. Log nothing until the
	// state is current, which it is once the roster has this node's present boot number, or the node is the leader.
	caughtUp := false
	for {
		changed := a.cfg.Consensus.Changed()
		s := a.cfg.Consensus.State()
		self, _ := s.Node(a.cfg.Self.ID)
		if caughtUp = caughtUp || self.Boot == a.cfg.Self.Boot || a.cfg.Consensus.IsLeader(); caughtUp {
			l.logChanges(s.Pipelines)
		}
		select {
		case <-changed:
		case now := <-tick:
			l.logOverdue(a.cfg.Consensus.State().Pipelines, now)
			if a.cfg.Consensus.IsLeader() { // Polls by every node would grow with the square of their number.
				l.logWrongClocks(a.Reports(ctx, allNodes(s)))
			}
		case <-ctx.Done():
			return
		}
	}
}

// failureLogger compares successive states of the pipelines, so that it logs each failure only once.
type failureLogger struct {
	log             *slog.Logger
	startedByCLIRun bool // "weir run" or "weir up" started the node, and reports failures itself
	startedAt       time.Time

	previous    map[string]pipelineOutcome // by pipeline, as of the last call of logChanges
	loggedDueMS map[string]int64           // by pipeline, the due time that was logged as overdue

	clockOffsets map[topology.NodeID]time.Duration // the wrong clocks, as of the last call of logWrongClocks
}

// pipelineOutcome is the part of a pipeline that failureLogger compares. Retaining the entire pipeline would keep its
// backlog of jobs from being garbage collected.
type pipelineOutcome struct {
	failed      *state.Failure
	runs        state.Runs
	ranInFuture bool
}

// logChanges logs what has failed since the previous call. Of the failures from before the node started, it logs only
// pipelines that are still in the failed state.
func (l *failureLogger) logChanges(pipelines []state.Pipeline) {
	outcomes := make(map[string]pipelineOutcome, len(pipelines))
	for _, p := range pipelines {
		lastStartMS := p.Runs.Newest().StartedMS
		outcomes[p.Name] = pipelineOutcome{p.Failed, p.Runs, clockskew.InFuture(lastStartMS)}
		prev, known := l.previous[p.Name]
		if outcomes[p.Name].ranInFuture && !prev.ranInFuture {
			l.log.Warn("the last scheduled run is in the future: a clock was wrong", "pipeline", p.Name, "started", time.UnixMilli(lastStartMS))
		}
		// Owner is set if a CLI command has started the pipeline and is waiting for it. That command reports the failure.
		hasReporter := l.startedByCLIRun || p.Owner != ""
		if p.Failed != nil && (prev.failed == nil || *prev.failed != *p.Failed) && !hasReporter {
			l.log.Error("pipeline failed", "pipeline", p.Name, "reason", p.Failed.Reason)
		}
		for _, run := range p.Runs.Last { // the most recent runs
			isNew := !slices.Contains(prev.runs.Last, run) && (known || run.EndedMS >= l.startedAt.UnixMilli())
			if isNew && run.State == state.RunFailed {
				l.log.Error("scheduled run failed", "pipeline", p.Name, "run", run.Number, "reason", run.Reason)
			}
			// NextMS in the previous state is when this run should have been due. If the run has a later due time, the scheduled
			// times in between were skipped.
			if run.Number == prev.runs.Newest().Number+1 && prev.runs.NextMS != 0 && run.DueMS > prev.runs.NextMS {
				l.log.Warn("scheduled runs were skipped", "pipeline", p.Name, "first_due", time.UnixMilli(prev.runs.NextMS), "next_run", run.Number)
			}
		}
	}
	l.previous = outcomes
}

// logOverdue logs the runs that are due and cannot start, unless their pipeline is paused or being removed.
func (l *failureLogger) logOverdue(pipelines []state.Pipeline, now time.Time) {
	loggedDueMS := make(map[string]int64)
	for _, p := range pipelines {
		due := time.UnixMilli(p.Runs.NextMS)
		if p.Runs.NextMS == 0 || now.Sub(due) < overdueThreshold || p.Paused || p.Removed {
			continue
		}
		loggedDueMS[p.Name] = p.Runs.NextMS
		reason := "no leader has started it"
		if err := p.MayStart(); err != nil { // the error says why no run can start
			reason = err.Error()
		}
		if l.loggedDueMS[p.Name] != p.Runs.NextMS {
			l.log.Warn("scheduled run is overdue", "pipeline", p.Name, "due", due, "reason", reason)
		}
	}
	l.loggedDueMS = loggedDueMS
}
