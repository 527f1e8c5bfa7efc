package frame

// A program may have work to do at the end of its input, such as saving an index. A process that has completed its records
// therefore gets one deadline to exit: before a run succeeds, and when its role stops, as after a drain or an update. The
// records are acked by then. A failure of a program is only a warning, because weir cannot know what it was doing. A
// function's close is meant to finish its work, so a batch fails with it.

import (
	"context"
	"errors"
	"fmt"

	"weir/internal/base/plainlog"
)

// ErrCloseFailed is in the chain of the pool's failure if the close of a function has failed.
var ErrCloseFailed = errors.New("close failed")

// EndInput implements pool.Session. It closes stdin, and gives the process one deadline to exit, even if it closes its
// output first. A function that is still loading has nothing to finish, and is killed.
func (s *session) EndInput() <-chan struct{} {
	s.conn.ExpectExit(s.cfg.Deadline)
	if s.conn.CloseInput(); s.isLoadingFunction() {
		s.conn.Kill(errNotNeeded)
	}
	return s.ended
}

// hasWorkToFinish reports whether the process has got far enough to have anything to do at the end of its input.
func (s *session) hasWorkToFinish() bool { return s.health.HasCompletedTask() || s.cfg.Runner != nil }

// expectExit is called when the role stops, or the process closes its output.
func (s *session) expectExit(ctx context.Context) {
	if ctx.Err() != nil && s.isIdle() && s.hasWorkToFinish() {
		s.EndInput()
	} else {
		s.conn.ExpectExit(s.cfg.GracePeriod)
	}
}

// retire ends a process that is to be replaced, once it has responded to its records. The next one is waiting, so only a
// function's close gets more than the grace period.
func (s *session) retire(ctx context.Context) {
	if !s.conn.WaitUntil(ctx, s.isIdle) {
		return
	}
	if s.cfg.Runner == nil {
		s.conn.ExpectExit(s.cfg.GracePeriod)
	}
	s.EndInput()
}

// reportFailedTeardown is called when a process that had completed its records has exited after the end of its input. It
// reports a failure to do so successfully, and returns whether there was one.
func (s *session) reportFailedTeardown(ctx context.Context) bool {
	log, report := s.cfg.StderrLog.Log, s.reader.runner
	waited, wasKilled := s.conn.MissedExit()
	var failure error
	switch {
	case report.Event == "failed":
		failure = errors.New(truncateMessage(report.Error))
	case wasKilled:
		failure = fmt.Errorf("it did not finish within %v, and was killed: raise deadline if it is slow", waited)
	case s.conn.KillReason() == nil && !s.conn.ProcessState.Success():
		failure = s.conn.Failure()
	default:
		return false
	}
	switch {
	case s.cfg.Runner != nil && report.Event != "closed":
		log.Warn("the function's close has failed", "function", s.cfg.Name, "err", failure, plainlog.Key, failure.Error())
		s.Pool.SetFailure(ctx, fmt.Errorf("%s: %w: %w", s.cfg.Name, ErrCloseFailed, failure))
	case wasKilled:
		log.Warn("program was killed, because it did not exit at the end of its input", "program", s.cfg.Name, "waited", waited)
	default:
		log.Warn("program failed at the end of its input", "err", failure)
	}
	return true
}
