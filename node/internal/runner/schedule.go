package runner

import (
	"context"
	"errors"
	"fmt"

	"weir/consensus/state"
	"weir/internal/failure/exitcode"
	"weir/internal/roleconfig"
	"weir/node/internal/membership"
	"weir/node/internal/report"
	"weir/topology"
)

// A pipeline with a schedule runs repeatedly, like a cron job. All roles restart for each run, so taps and sinks need no
// special support: they behave as they would after a restart of all nodes. Between runs the taps read nothing, while
// the other roles stay up to process replayed dead letters.
//
// A second kind of schedule only submits jobs, and has no runs. Schedule.Reads tells the two apart: it is true only for
// a schedule with runs, during which the taps read.

var errNextRun = errors.New("the pipeline begins another run")

// mustWaitForRun reports whether a role must not start yet. All roles wait for the pipeline's first run, and a tap also
// waits between runs. A tap waits for an up-to-date cluster state too, because a state that was loaded from disk may
// show a run as in progress that ended long ago.
func (rn *Runner) mustWaitForRun(s *state.State, p state.Pipeline, r topology.Role) bool {
	if !p.Schedule.Reads() {
		return false
	}
	// Runs.Last has the most recent runs, so it is empty before the first.
	return len(p.Runs.Last) == 0 || r.Kind == topology.KindTap && (p.BetweenRuns() || !membership.IsCurrent(s, rn.Self))
}

// runStartError means that a role could not be created for a scheduled run. The leader learns of it from this node's
// report, and ends the run if no other node can start the role either.
type runStartError struct {
	error
	run uint64
}

func (e *runStartError) Unwrap() error { return e.error }

func newRunStartError(p state.Pipeline, cause error) error {
	return &runStartError{fmt.Errorf("%s: %w", report.CannotStart(p), cause), p.Runs.Newest().Number}
}

// buildRole creates a role with factory, and attaches its response cache. In a pipeline with scheduled runs, an error
// becomes a runStartError.
func (rn *Runner) buildRole(factory Maker, p state.Pipeline, r topology.Role) (roleconfig.Role, error) {
	cfg, err := factory(p.WithDraining(), r)
	if err == nil {
		err = rn.attachResponseCache(roleconfig.Key{Pipeline: p.Name, Role: r.Name}, cfg)
	}
	switch {
	case !p.Schedule.Reads(), isStillPreparing(err):
	case err != nil:
		err = newRunStartError(p, err)
	case r.Kind == topology.KindWhole && !rn.Self.Disk: // a whole-input role on a node without a data directory
		err = newRunStartError(p, errors.New("it keeps its input from run to run, so its node needs --data-dir"))
	}
	return cfg, err
}

// isInSameRun reports whether this role belongs to the same scheduled run as an upstream node that opens a link to it.
// senderEpoch is the epoch of that node's cluster state.
func (rr *roleRunner) isInSameRun(s *state.State, senderEpoch uint64) bool {
	p, _ := s.Pipeline(rr.key.Pipeline)
	// p.Round() is the ID of the current run according to s. If s is older than the sender's state, the sender may already
	// be in a later run.
	return rr.scheduledRunID == p.Round() && (!p.Schedule.Reads() || s.Epoch >= senderEpoch)
}

// recordRunHadDeadLetter records in the Raft log that the current run has produced a dead letter. The log needs this because a
// node's own counters are lost when the node exits.
func (rr *roleRunner) recordRunHadDeadLetter(ctx context.Context) error {
	if rr.scheduledRunID == 0 {
		return nil
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	// The command stores a deferred failure: the run continues, but is reported as failed when it ends.
	cmd := state.DeferRunFailure(p, state.Failure{Reason: "lines failed: see weir dead list", ExitCode: exitcode.Data})
	return rr.Consensus.ProposeUntil(ctx, cmd, func(s *state.State) bool {
		latest, _ := s.Pipeline(p.Name)
		return latest.Round() != rr.scheduledRunID || !latest.Runs.Running() || latest.Runs.DeferredFailure.Reason != ""
	})
}

// isLeftOverFromFailedRun reports whether the role was stopped by the failure of a run, and the pipeline is now waiting
// for the next run and no longer marked as failed. Such a role stays stopped until that run replaces it.
func (rr *roleRunner) isLeftOverFromFailedRun() bool {
	if rr.ctx.Err() == nil {
		return false
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	return p.BetweenRuns() && p.Failed == nil
}
