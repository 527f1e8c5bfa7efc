package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"weir/internal/cluster/runmonitor"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/node/api"
	"weir/topology"
)

// This file implements --fail-on-dead and --max-dead. When a status shows too many dead letters for the latter, the run
// drains as it does after Ctrl-C, so the calls in flight are finished, and the next run resumes in the same way. Only the
// result differs, which is exit code 65. Between two polls, each node enforces the limit for itself
// (node/runner/dead_limit.go).

// checkFailOnDead returns the error of --fail-on-dead if the run that has ended with st has made a dead letter.
func (s *Session) checkFailOnDead(st api.Status) error {
	// The counters of a node that has died may be incomplete, so the stored dead letters are counted too.
	stored := s.countStoredDeadLetters()
	madeAny := s.jobMadeDead || madeDeadLetters(st, s.Name) || stored > s.prevDeadLetters
	if !s.FailOnDead || !madeAny {
		return nil
	}
	text := "the run has made dead letters, and --fail-on-dead is set"
	if stored > 0 {
		text += ": weir dead list --data-dir " + s.DataDir + " shows why"
	}
	return exitcode.Errorf(exitcode.Data, "%s", text)
}

// madeDeadLetters reports whether the roles of a pipeline have stored a dead letter, or sent one through a port "dead".
func madeDeadLetters(st api.Status, pipeline string) bool {
	return runmonitor.PipelineOf(st, pipeline).FailedLines > 0 || slices.ContainsFunc(st.Edges, func(e api.Edge) bool {
		return e.Pipeline == pipeline && strings.HasSuffix(e.From, "."+topology.PortDead) && e.RecordsTotal > 0
	})
}

// countStoredDeadLetters returns the number of dead letters in the data directory, or 0 without --fail-on-dead.
func (s *Session) countStoredDeadLetters() (total int) {
	if s.FailOnDead {
		for _, c := range s.CountCauses() {
			total += c.Letters
		}
	}
	return total
}

// checkMaxDead rejects --max-dead for a run that could not honor it.
func (s *Session) checkMaxDead() error {
	switch {
	case s.MaxDead == nil:
	case s.Plan.RunMode().Place == plan.RemoteCluster:
		return exitcode.Errorf(exitcode.Usage, "--max-dead works only in weir run and weir up, without --join and --on")
	case *s.MaxDead > 0 && s.DataDir == "" && !survivesDeadLetters(s.Plan.Pipeline()):
		return exitcode.Errorf(exitcode.Usage, "--max-dead %d needs --data-dir: without it, a run stops at its first dead letter", *s.MaxDead)
	}
	return nil
}

// survivesDeadLetters reports whether a pipeline can continue after a dead letter that it cannot store.
func survivesDeadLetters(p topology.Pipeline) bool {
	return slices.ContainsFunc(p.Graph.Edges, func(e topology.Edge) bool { return e.Port == topology.PortDead }) ||
		slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
}

// observeDeadLetters evaluates a status, and reports whether the run has exceeded --max-dead.
func (s *Session) observeDeadLetters(st api.Status) (exceeded bool) {
	if s.MaxDead != nil && runmonitor.PipelineOf(st, s.Name).NewDeadLines > *s.MaxDead {
		s.tooManyDead.Store(true)
	}
	return s.tooManyDead.Load()
}

// jobWithFinalCount returns s.Job for `weir up`, which ends with the job and so would not poll its last dead letters.
func (s *Session) jobWithFinalCount() func(context.Context) error {
	if s.Job == nil || s.MaxDead == nil && !s.FailOnDead {
		return s.Job
	}
	return func(ctx context.Context) error {
		jobErr := s.Job(ctx)
		st, err := api.Get(ctx, "unix:"+s.Socket)
		s.observeDeadLetters(st)
		s.jobMadeDead = madeDeadLetters(st, s.Name)
		return cmp.Or(jobErr, err)
	}
}

// translateDeadLimit returns the error of --max-dead if the run has exceeded it, unless err is a failure of its own.
func (s *Session) translateDeadLimit(err error) error {
	if !s.tooManyDead.Load() {
		return err
	}
	text := fmt.Sprintf("the run has more dead letters than --max-dead %d allows", *s.MaxDead)
	if len(runmonitor.PipelineOf(s.outcome.Status, s.Name).Dead) > 0 {
		text += ": weir dead list --data-dir " + s.DataDir + " shows why"
	}
	if s.DataDir != "" && !s.outcome.Complete {
		text += "; the next run continues"
	}
	switch {
	case err == nil, errors.Is(err, exitcode.ErrInterrupted):
		return exitcode.Errorf(exitcode.Data, "%s", text)
	case s.Job != nil: // The dead letter has failed a job, which may end the run before a poll does.
		return exitcode.Errorf(exitcode.Data, "%s\n%v", text, err)
	}
	return err
}
