package frame

// This file acts when a process takes too long. What an overdue call costs the others depends on the program:
//
//   - A program, and a function that works on one call at a time, is killed immediately.
//   - The runner of an async function is asked to cancel the call, which then fails alone. If the runner does not confirm
//     that, something is blocking its event loop, and it is killed.
//   - With side effects, a retry must not overlap its call, which a cancellation cannot ensure. An async function then has
//     one call at a time, and is killed.
//   - A thread cannot be cancelled, and a cancelled call could still write to its files. Such a process gets no further records,
//     and is killed once the other calls have finished.

import (
	"fmt"
	"time"

	"weir/internal/worker/proc"
)

// onTick runs once for each tick of the deadline, for as long as the process has calls.
func (s *session) onTick() {
	s.recordFileProgress()
	s.mu.Lock()
	var cancellations []byte
	if len(s.window.calls) == 0 || s.conn.IsExiting() {
		s.ticker = nil
	} else if s.ticker.Reset(proc.TickOf(s.cfg.Deadline)); !s.isEmitting {
		for _, id := range s.window.tick() {
			if s.cancelsCalls() {
				cancellations = fmt.Appendf(cancellations, "{\"cancel\":%d}\n", id)
			}
		}
		s.killIfStuckLocked()
	}
	s.mu.Unlock()
	if cancellations != nil {
		s.writeMu.Lock()
		defer s.writeMu.Unlock()
		_, _ = s.conn.WatchedStdin.Write(cancellations) // A runner that does not get them is killed.
	}
}

func (s *session) cancelsCalls() bool {
	return s.isConcurrent.Load() && !s.cfg.Calls.NonIdempotent && !s.usesFiles()
}

// isDrainingLocked reports whether the process has an overdue call that only a kill can end.
func (s *session) isDrainingLocked() bool { return s.window.overdue > 0 && !s.cancelsCalls() }

func (s *session) killIfStuckLocked() {
	var isStuck bool
	switch w := &s.window; {
	case w.overdue == 0:
	case s.cancelsCalls():
		isStuck = time.Duration(w.longestOverdue())*proc.TickOf(s.cfg.Deadline) >= s.cfg.GracePeriod
	default:
		isStuck = w.overdue == len(w.calls) || !s.isConcurrent.Load() && s.threads() == 1
	}
	if isStuck {
		s.conn.Kill(s.noProgressError(len(s.window.calls)))
	}
}

func (s *session) noProgressError(unanswered int) error {
	return fmt.Errorf("%s: made no progress on its oldest record for %v, with %d unanswered, and was killed: "+
		"raise deadline if it is slow", s.cfg.Name, s.cfg.Deadline, unanswered)
}

// cancelledError replaces the error with which a runner confirms a cancellation.
func (s *session) cancelledError() error {
	return fmt.Errorf("%s: the call made no progress for %v, and was cancelled: raise deadline if it is slow",
		s.cfg.Name, s.cfg.Deadline)
}

// startLoadDeadline limits the time until the process is ready.
func (s *session) startLoadDeadline() (stop func()) {
	timeout := s.cfg.Deadline
	if s.cfg.Runner != nil {
		timeout = s.cfg.Runner.LoadTimeout
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loadDeadline.Reset(timeout)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.loadDeadline.Stop()
	}
}

func (s *session) onSlowLoadLocked() {
	switch {
	case s.conn.IsExiting():
	case s.cfg.Runner != nil:
		s.conn.Kill(errSlowLoad)
	default:
		s.conn.Kill(s.noProgressError(1))
	}
}
