package orchestrator

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/cron"
	"weir/node/report"
	"weir/topology"
)

// readingLook is how often the nodes of a run are asked while the log has unfinished partitions. Only they know if one is abandoned.
const readingLook = 2 * time.Second

// schedule ends the runs that are over, and starts those that are due.
func (o *Orchestrator) schedule(ctx context.Context) {
	o.endRuns(ctx)
	for _, p := range o.cfg.Ledger.State().Pipelines {
		if c, due := dueCommand(p, time.Now()); due {
			o.proposeRun(ctx, c)
		}
	}
}

// dueCommand returns what the schedule of a pipeline needs now, if anything. It is pure.
func dueCommand(p consensus.Pipeline, now time.Time) (_ consensus.Command, due bool) {
	armed := p.Runs.NextMS != 0
	if p.Schedule.Cron == "" || armed && (now.UnixMilli() < p.Runs.NextMS || p.MayStart() != nil) {
		return consensus.Command{}, false
	}
	times, err := cron.Parse(p.Schedule.Cron, p.Schedule.Zone)
	switch {
	case err != nil: // The node that applied it may know a newer zone.
		return consensus.Fail(p.Name, err.Error(), 1), p.Failed == nil
	case !armed:
		from := max(now.UnixMilli(), p.Runs.Newest().StartedMS) // The clock of the last leader may have been ahead.
		return state.Arm(p, times.Next(time.UnixMilli(from)).UnixMilli()), true
	}
	latest := times.Latest(time.UnixMilli(p.Runs.NextMS), now)
	return state.StartDue(p, latest.UnixMilli(), times.Next(latest).UnixMilli(), now.UnixMilli()), true
}

// endRuns ends the runs that have failed or finished. The State itself ends those of jobs.
func (o *Orchestrator) endRuns(ctx context.Context) {
	s := o.cfg.Ledger.State()
	all := time.Since(o.runsAsked) >= readingLook
	var open []consensus.Pipeline
	for _, p := range s.Pipelines {
		switch {
		case !p.Schedule.Reads() || !p.Runs.Running():
		case p.Failed != nil:
			o.proposeRun(ctx, state.EndRun(p, time.Now().UnixMilli(), ""))
		case all || !slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return !c.Done }):
			open = append(open, p)
		}
	}
	if len(open) == 0 {
		return
	}
	survey := o.surveyRuns(ctx, s, open...)
	if all {
		o.runsAsked = time.Now()
	}
	for _, p := range open {
		if why := survey.Unstartable(s, p); why != "" {
			o.proposeRun(ctx, consensus.Fail(p.Name, why, 1))
		} else if survey.RunFinished(s, p) {
			o.finishRun(ctx, p.Name)
		}
	}
}

// finishRun ends a run that seems finished. It asks again, since a role may have answered just before its last dead letter.
func (o *Orchestrator) finishRun(ctx context.Context, name string) {
	s := o.cfg.Ledger.State()
	p, _ := s.Pipeline(name)
	if survey := o.surveyRuns(ctx, s, p); survey.RunFinished(s, p) {
		lack := survey.RunLacks(s, p)
		c := state.EndRun(p, time.Now().UnixMilli(), lack.Reason)
		c.Run.ExitCode = lack.ExitCode
		o.proposeRun(ctx, c)
	}
}

func (o *Orchestrator) surveyRuns(ctx context.Context, s *consensus.State, pipelines ...consensus.Pipeline) report.Survey {
	var ids []topology.NodeID
	for _, n := range s.Roster {
		if slices.ContainsFunc(pipelines, func(p consensus.Pipeline) bool { return report.TakesPart(n, p) }) {
			ids = append(ids, n.ID)
		}
	}
	return o.runReports.Keep(s, o.cfg.Reports(ctx, ids))
}

func (o *Orchestrator) proposeRun(ctx context.Context, c consensus.Command) {
	if err := o.cfg.Ledger.Propose(ctx, c); err != nil {
		o.cfg.Log.Info("runs not changed, trying again", "pipeline", c.Name, "err", err)
	}
}
