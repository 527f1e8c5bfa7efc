package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan"
	"weir/internal/run/datadir"
	"weir/internal/run/runmonitor"
	"weir/node/api"
	"weir/topology"
)

// This file decides whether dead letters fail a run. At its end, a run fails if more lines are missing from the output than
// --max-dead allows, which by default is none. Those are the lines of all stored dead letters, also of earlier runs. With
// --fail-on-dead, so are those that this run has sent through a port "dead".
//
// --max-dead also stops a run early, once a status shows that this run alone has exceeded it. The run drains as it does after
// Ctrl-C, so the calls in flight are finished, and the next run resumes in the same way. Between two polls, each node that the
// run has started enforces the limit for itself (node/internal/runner/dead_limit.go).

// deadTotal counts what is missing from the output.
type deadTotal struct {
	letters int    // stored dead letters
	lines   uint64 // their lines, and those that count of a port "dead"
	// invalidInput counts the dead letters that taps have made of input that they skipped. No replay can fix those.
	invalidInput int
	// sinceResetByRole has the lines of the dead letters, apart from those that a start over has kept from an earlier output.
	sinceResetByRole map[string]uint64
}

// countDead must be called while no node runs.
func (s *Session) countDead() (total deadTotal, err error) {
	total.lines, total.sinceResetByRole = s.deadPortLines.Load(), make(map[string]uint64)
	letters, err := s.countedLetters()
	keptAt := s.Dir.LettersKeptAt()
	for _, l := range letters {
		total.letters, total.lines = total.letters+1, total.lines+l.Lines
		if l.Code == reasoncode.InvalidInput {
			total.invalidInput++
		}
		if l.TimeMS >= keptAt.UnixMilli() {
			total.sinceResetByRole[l.Role] += l.Lines
		}
	}
	return total, err
}

// CountInvalidInput returns how many of the dead letters hold input that a tap has skipped. It must be called while no node
// runs. The count only serves as advice, so an error makes it 0.
func (s *Session) CountInvalidInput() int {
	total, _ := s.countDead()
	return total.invalidInput
}

func (s *Session) countedLetters() (letters []datadir.CountedLetter, err error) {
	if s.DataDir != "" {
		err = withDeadLetters(s.DataDir, func(store *datadir.DeadLetters) (err error) {
			letters, err = store.Counted(dead.Filter{Name: s.Name})
			return err
		})
	}
	return letters, err
}

// allowsDead reports whether the user has accepted an output that lacks so many lines.
func (s *Session) allowsDead(total deadTotal) bool {
	return total.lines == 0 || s.MaxDead != nil && total.lines <= *s.MaxDead
}

// hasAllowedDead reports whether --max-dead is set, and covers all dead letters.
func (s *Session) hasAllowedDead() bool {
	if s.MaxDead == nil {
		return false
	}
	total, err := s.countDead()
	return err == nil && s.allowsDead(total)
}

// checkNothingMissing returns the error of a run that has ended, if its output lacks some input.
func (s *Session) checkNothingMissing(stats RunStats) error {
	total, err := s.countDead()
	switch {
	case err != nil:
		return err
	case stats.SetAside > 0 && s.DataDir == "": // With a data directory, the items are dead letters.
		return exitcode.Errorf(exitcode.Data, "the output lacks %s of invalid input that this run has skipped",
			api.Plural(int(stats.SetAside), "item"))
	case s.allowsDead(total):
		return nil
	case total.letters == 0:
		return exitcode.Errorf(exitcode.Data, "%s went to a dead port, and --fail-on-dead is set", api.Plural(int(total.lines), "line"))
	case total.letters == total.invalidInput:
		return exitcode.Errorf(exitcode.Data, "the output lacks %s of invalid input, which weir dead list --data-dir %s shows: "+
			"allow that with --max-dead %d, or add it to the input again in a valid form and run weir dead drop --all %s --data-dir %s",
			api.Plural(total.letters, "item"), s.DataDir, total.lines, s.Name, s.DataDir)
	}
	return exitcode.Errorf(exitcode.Data, "the output is incomplete, since the data directory has %s: fix the cause and run "+
		"with --replay-dead, allow that with --max-dead %d, or run weir dead drop --all %s --data-dir %s",
		api.Plural(total.letters, "dead letter"), total.lines, s.Name, s.DataDir)
}

// checkMaxDead rejects --max-dead for a run that could not honor it.
func (s *Session) checkMaxDead() error {
	if s.MaxDead != nil && *s.MaxDead > 0 && s.DataDir == "" && !survivesDeadLetters(s.Plan.Pipeline()) {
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
	p := runmonitor.PipelineOf(st, s.Name)
	lines := p.NewDeadLines
	if s.Plan.RunMode().Place == plan.RemoteCluster { // Its nodes do not know the limit.
		lines = p.FailedLines
	}
	if s.FailOnDead { // A status lacks the counts of a node that has stopped.
		s.deadPortLines.Store(max(s.deadPortLines.Load(), p.DeadPortLines))
	}
	if s.MaxDead != nil && lines+s.deadPortLines.Load() > *s.MaxDead {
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
