package admin

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
)

// overdueAfter is how late a scheduled run must be to be logged, and how often that is checked. An election takes far less.
const overdueAfter = time.Minute

// logFailures logs failed pipelines, and failed, skipped and overdue runs, until ctx is done. Every node logs them, so that an operator
// can watch the journal of any machine.
func (a *Admin) logFailures(ctx context.Context) {
	l := failureLogger{log: a.cfg.Log, supervised: a.cfg.Supervised, startedAt: time.Now()}
	tick := time.Tick(overdueAfter)
	current := false // Until the log knows this start of the node, its changes are replayed history.
	for {
		changed := a.cfg.Consensus.Changed()
		s := a.cfg.Consensus.State()
		self, _ := s.Node(a.cfg.Self.ID)
		if current = current || self.Boot == a.cfg.Self.Boot || a.cfg.Consensus.IsLeader(); current {
			l.logChanges(s.Pipelines)
		}
		select {
		case <-changed:
		case now := <-tick:
			l.logOverdue(a.cfg.Consensus.State().Pipelines, now)
		case <-ctx.Done():
			return
		}
	}
}

// failureLogger logs each failure once.
type failureLogger struct {
	log        *slog.Logger
	supervised bool
	startedAt  time.Time

	previous  map[string]pipelineOutcome // by pipeline, as of the last call of logChanges
	overdueMS map[string]int64           // by pipeline, the due time that was logged as overdue
}

// pipelineOutcome is the part of a pipeline that failureLogger compares. It does not keep a backlog of jobs alive.
type pipelineOutcome struct {
	failed *consensus.Failure
	runs   state.Runs
}

// logChanges logs what has failed since the last call. Of the time before the node started, it logs only pipelines that are still failed.
func (l *failureLogger) logChanges(pipelines []consensus.Pipeline) {
	outcomes := make(map[string]pipelineOutcome, len(pipelines))
	for _, p := range pipelines {
		outcomes[p.Name] = pipelineOutcome{p.Failed, p.Runs}
		was, known := l.previous[p.Name]
		attended := l.supervised || p.Owner != ""
		if p.Failed != nil && (was.failed == nil || *was.failed != *p.Failed) && !attended {
			l.log.Error("pipeline failed", "pipeline", p.Name, "reason", p.Failed.Reason)
		}
		for _, run := range p.Runs.Last {
			isNew := !slices.Contains(was.runs.Last, run) && (known || run.EndedMS >= l.startedAt.UnixMilli())
			if isNew && run.State == state.RunFailed {
				l.log.Error("scheduled run failed", "pipeline", p.Name, "run", run.Number, "reason", run.Reason)
			}
			if run.Number == was.runs.Newest().Number+1 && was.runs.NextMS != 0 && run.DueMS > was.runs.NextMS {
				l.log.Warn("scheduled runs were skipped", "pipeline", p.Name, "first_due", time.UnixMilli(was.runs.NextMS), "next_run", run.Number)
			}
		}
	}
	l.previous = outcomes
}

// logOverdue logs the runs that are due and cannot start, unless their pipeline is paused or being removed.
func (l *failureLogger) logOverdue(pipelines []consensus.Pipeline, now time.Time) {
	overdueMS := make(map[string]int64)
	for _, p := range pipelines {
		due := time.UnixMilli(p.Runs.NextMS)
		if p.Runs.NextMS == 0 || now.Sub(due) < overdueAfter || p.Paused || p.Removed {
			continue
		}
		overdueMS[p.Name] = p.Runs.NextMS
		reason := "no leader has started it"
		if err := p.MayStart(); err != nil {
			reason = err.Error()
		}
		if l.overdueMS[p.Name] != p.Runs.NextMS {
			l.log.Warn("scheduled run is overdue", "pipeline", p.Name, "due", due, "reason", reason)
		}
	}
	l.overdueMS = overdueMS
}
