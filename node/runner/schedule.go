package runner

import (
	"context"
	"errors"
	"fmt"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/exitcode"
	"weir/node/report"
	"weir/topology"
)

// For each run of a schedule all roles start again, so a run is what a restart of all nodes would be. After its end the taps read nothing,
// and the other roles stay for replayed dead letters.

var errNextRun = errors.New("the pipeline begins another run")

// awaitsRun reports whether a role must not start before the next run. A saved State may show a run that has long ended.
func (rn *Runner) awaitsRun(s *consensus.State, p consensus.Pipeline, r topology.Role) bool {
	if !p.Schedule.Reads() {
		return false
	}
	return len(p.Runs.Last) == 0 || r.Kind == topology.KindTap && (p.BetweenRuns() || !current(s, rn.Self))
}

// makeRole calls a maker. It marks an error under a schedule, so that the leader ends the run if no other node can start the role.
func (rn *Runner) makeRole(maker Maker, p consensus.Pipeline, r topology.Role) (Role, error) {
	cfg, err := maker(p.Whole(), r)
	if err == nil {
		err = rn.remember(Key{p.Name, r.Name}, cfg)
	}
	switch {
	case !p.Schedule.Reads(), errors.Is(err, errArriving):
	case err != nil:
		err = fmt.Errorf("%s: %w", report.CannotStart(p), err)
	case r.Kind == topology.KindWhole && !rn.Self.Disk:
		err = fmt.Errorf("%s: it keeps its input from run to run, so its node needs --data-dir", report.CannotStart(p))
	}
	return cfg, err
}

// inRun reports whether the role is that of the run which a sender has, whose State has this epoch.
func (rr *roleRun) inRun(s *consensus.State, epoch uint64) bool {
	p, _ := s.Pipeline(rr.key.Pipeline)
	return rr.round == p.Round() && (!p.Schedule.Reads() || s.Epoch >= epoch)
}

// flawRun tells the log of the first dead letter of a run, since the counts of a node end with it.
func (rr *roleRun) flawRun(ctx context.Context) error {
	if rr.round == 0 {
		return nil
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	flaw := state.FlawRun(p, consensus.Failure{Reason: "lines failed: see weir dead list", ExitCode: exitcode.Data})
	return rr.Consensus.ProposeUntil(ctx, flaw, func(s *consensus.State) bool {
		now, _ := s.Pipeline(p.Name)
		return now.Round() != rr.round || !now.Runs.Running() || now.Runs.Flaw.Reason != ""
	})
}

// leftOver reports whether the role has ended with a failure that is over, and nothing replaces it before the next run.
func (rr *roleRun) leftOver() bool {
	if rr.ctx.Err() == nil {
		return false
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	return p.BetweenRuns() && p.Failed == nil
}
