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

// A pipeline with a schedule runs repeatedly, like a cron job. All roles restart for each run, so to connectors a run
// looks like a restart of all nodes. Between runs the taps read nothing, while the other roles stay up to process
// replayed dead letters.

var errNextRun = errors.New("the pipeline begins another run")

// mustWaitForRun reports whether a role must not start before the next run. A tap also waits for an up-to-date cluster
// state, because one loaded from disk may show a run that ended long ago.
func (rn *Runner) mustWaitForRun(s *consensus.State, p consensus.Pipeline, r topology.Role) bool {
	// Schedule.Reads is true if the schedule starts runs in which the taps read, and false if it submits jobs or is absent.
	if !p.Schedule.Reads() {
		return false
	}
	// Runs.Last has the most recent runs, so it is empty before the first.
	return len(p.Runs.Last) == 0 || r.Kind == topology.KindTap && (p.BetweenRuns() || !isStateCurrent(s, rn.Self))
}

// buildRole creates a role with the factory maker, and attaches its response cache. In a scheduled pipeline, it starts
// errors with the text from report.CannotStart. The leader recognizes that text, and ends the run if no other node can
// start the role either.
func (rn *Runner) buildRole(maker Maker, p consensus.Pipeline, r topology.Role) (Role, error) {
	cfg, err := maker(p.Whole(), r)
	if err == nil {
		err = rn.attachResponseCache(Key{p.Name, r.Name}, cfg)
	}
	switch {
	case !p.Schedule.Reads(), errors.Is(err, errStillFetching): // errStillFetching only means that the role's shipped files have not arrived yet.
	case err != nil:
		err = fmt.Errorf("%s: %w", report.CannotStart(p), err)
	case r.Kind == topology.KindWhole && !rn.Self.Disk:
		err = fmt.Errorf("%s: it keeps its input from run to run, so its node needs --data-dir", report.CannotStart(p))
	}
	return cfg, err
}

// isInSameRun reports whether this role and an upstream sender belong to the same scheduled run. The role must be of the
// pipeline's current run, which p.Round identifies, and s must be at least as new as the sender's state, whose epoch is
// senderEpoch.
func (rr *roleRunner) isInSameRun(s *consensus.State, senderEpoch uint64) bool {
	p, _ := s.Pipeline(rr.key.Pipeline)
	return rr.scheduledRunID == p.Round() && (!p.Schedule.Reads() || s.Epoch >= senderEpoch)
}

// recordRunHadDeadLetter records in the Raft log that the current run has produced a dead letter. The log needs this because a
// node's own counters are lost when the node exits.
func (rr *roleRunner) recordRunHadDeadLetter(ctx context.Context) error {
	if rr.scheduledRunID == 0 {
		return nil
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	// FlawRun records a deferred failure in Runs.Flaw: the run continues, and is reported as failed when it ends.
	cmd := state.FlawRun(p, consensus.Failure{Reason: "lines failed: see weir dead list", ExitCode: exitcode.Data})
	return rr.Consensus.ProposeUntil(ctx, cmd, func(s *consensus.State) bool {
		latest, _ := s.Pipeline(p.Name)
		return latest.Round() != rr.scheduledRunID || !latest.Runs.Running() || latest.Runs.Flaw.Reason != ""
	})
}

// isFromFailedRun reports whether the role was stopped by a failure that has since been cleared, and will not be
// replaced before the next run.
func (rr *roleRunner) isFromFailedRun() bool {
	if rr.ctx.Err() == nil {
		return false
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	return p.BetweenRuns() && p.Failed == nil
}
