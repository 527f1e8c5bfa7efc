package line

// This file decides what it means if a process does not respond. It may be slow, it may buffer its output, or it may have
// skipped a line. lineCounter decides from observations, and the session makes them and acts.

import (
	"fmt"
	"time"

	"weir/internal/base/platform"
	"weir/internal/worker/proc"
)

const (
	// firstResponseTimeout is how long a program may wait for more input without having responded to its first line. A
	// user whose program buffers its output should find out quickly. A program that may be working has its full deadline.
	firstResponseTimeout = 2 * time.Second
	// minSilenceTimeout is the shortest time that a program may stay silent after it has read all its lines. Its stdin
	// is then closed, so that it prints any responses that it still has. That costs a new process, so the actual
	// timeout is never shorter than the time from a process's start to its first response.
	minSilenceTimeout = 100 * time.Millisecond
)

// lineCounter counts the lines and the responses of one process, and the time for which it has been silent. It is pure.
type lineCounter struct {
	sent, answered      int
	busySince           time.Time // when the process last went from no outstanding lines to some
	answeredAtBusyStart int
	isFullySent         bool // no further line will be sent until the outstanding ones have their responses
	hasKeyState         bool // the process has had a record with a key and may hold state, so silence never closes its stdin

	silentFor           time.Duration // time without a response, summed over checks
	answeredAtLastCheck int
	hadUnreadInput      bool // part of the first line was unread at the last check
	wasIdle             bool // at the last check, the process had read its first line and could only be waiting for the next
}

func (c *lineCounter) waiting() int { return c.sent - c.answered }

func (c *lineCounter) addSent(lines int, isLast, hasKey bool, now time.Time) {
	if c.waiting() == 0 {
		c.silentFor, c.busySince, c.answeredAtBusyStart = 0, now, c.answered
	}
	c.sent += lines
	c.isFullySent, c.hasKeyState = isLast, c.hasKeyState || hasKey
}

func (c *lineCounter) progress() taskProgress {
	return taskProgress{startedAt: c.busySince, done: c.answered - c.answeredAtBusyStart, remaining: c.waiting()}
}

// addWait records that elapsed has passed since the last check. That is silence unless a response has arrived.
func (c *lineCounter) addWait(elapsed time.Duration) {
	if c.silentFor += elapsed; c.answered != c.answeredAtLastCheck {
		c.answeredAtLastCheck, c.silentFor = c.answered, 0
	}
}

// A silenceAction is what follows a check.
type silenceAction int

const (
	keepWaiting silenceAction = iota
	closeStdin                // so that the process prints the responses that it has, and exits
	killOverdue
	killUnread    // the process has not read its first line within the deadline
	killBuffering // the process waits for a second line without having responded to the first
)

// onSilence decides about a program that is known to respond. If it has read all lines and may be waiting for more, it has
// perhaps skipped one. mayHaveSkippedLine inspects the process, so it is called only where it matters.
func (c *lineCounter) onSilence(deadline, silenceTimeout time.Duration, mayHaveSkippedLine func() bool) silenceAction {
	mayClose := c.isFullySent && !c.hasKeyState
	switch {
	case c.silentFor >= deadline:
		return killOverdue
	case mayClose && c.silentFor >= silenceTimeout && mayHaveSkippedLine():
		return closeStdin
	}
	return keepWaiting
}

// onFirstSilence decides about a program that has never responded. The program has one deadline to start and read its first
// line, and another to respond. isIdle means that it certainly waits for more input. That must be seen twice in a row,
// because the first time the response may just have been on its way.
func (c *lineCounter) onFirstSilence(deadline time.Duration, hasUnreadInput, isIdle bool) silenceAction {
	if c.hadUnreadInput && !hasUnreadInput {
		c.silentFor = 0
	}
	staysIdle := isIdle && c.wasIdle
	c.hadUnreadInput, c.wasIdle = hasUnreadInput, isIdle
	switch {
	case staysIdle:
		return killBuffering
	case c.silentFor < deadline:
		return keepWaiting
	case hasUnreadInput:
		return killUnread
	}
	return killOverdue
}

// silenceTimeout returns how long a program may be silent before its stdin is closed. It is at least the start-up time
// of a process, and grows if earlier processes were merely slow.
func (p *Protocol) silenceTimeout() time.Duration {
	return max(p.SilenceTimeout, time.Duration(max(p.raisedSilenceNanos.Load(), p.startupNanos.Load())))
}

// isResponsiveLocked reports whether the program is known to respond while its stdin is open.
func (s *session) isResponsiveLocked() bool {
	return s.Pool.HasResponded() || s.cfg.Batched && s.lines.answered > 0
}

// scheduleCheckLocked sets the time of the next call of onSilenceLocked.
func (s *session) scheduleCheckLocked() {
	timeout := min(s.FirstResponseTimeout/2, s.cfg.Deadline) // onFirstSilence needs two observations
	if s.isResponsiveLocked() {
		timeout = max(s.cfg.Deadline-s.lines.silentFor, time.Millisecond)
		if !s.conn.IsClosing() {
			timeout = min(timeout, s.silenceTimeout())
		}
	}
	s.silenceCheck.Reset(timeout)
}

func (s *session) onSilenceLocked() {
	if s.lines.waiting() == 0 || s.conn.IsExiting() {
		return
	}
	s.lines.addWait(s.silenceCheck.Timeout())
	check := s.checkFirstResponseLocked
	if s.isResponsiveLocked() {
		check = s.checkLaterResponseLocked
	}
	if err := check(); err != nil {
		s.conn.Kill(err)
	} else {
		s.scheduleCheckLocked()
	}
}

// checkLaterResponseLocked carries out onSilence, and returns the reason to kill the process, or nil.
func (s *session) checkLaterResponseLocked() error {
	mayHaveSkippedLine := func() bool {
		return s.conn.IsClosing() || !s.hasUnreadInput() && len(s.backlog) == 0 && s.conn.StdinState() != platform.StdinIgnored
	}
	switch s.lines.onSilence(s.cfg.Deadline, s.silenceTimeout(), mayHaveSkippedLine) {
	case closeStdin:
		s.conn.CloseInput()
	case killOverdue:
		if mayHaveSkippedLine() {
			s.cfg.HadCountMismatch.Store(true)
		}
		return fmt.Errorf("%s: did not respond for %v, with %d of its lines unanswered, and was killed: in mode: line it must "+
			"respond to each; raise deadline if it is slow", s.cfg.Name, s.cfg.Deadline, s.lines.waiting())
	}
	return nil
}

// checkFirstResponseLocked carries out onFirstSilence, and returns the reason to kill the process, or nil.
func (s *session) checkFirstResponseLocked() error {
	hasUnread, waited := s.hasUnreadInput(), s.cfg.Deadline
	switch s.lines.onFirstSilence(s.cfg.Deadline, hasUnread, !hasUnread && platform.IsIdleOnStdin(s.conn.PID())) {
	case keepWaiting:
		return nil
	case killUnread:
		return proc.UnusableOnNode(fmt.Errorf("%s has not read a line for %v: raise deadline if it is slow to start", s.cfg.Name, waited))
	case killBuffering:
		waited = min(waited, s.FirstResponseTimeout)
	}
	remedy := "let it flush each response (as python3 -u does), or raise deadline if it is slow"
	if s.cfg.UnbufferedCommand != "" {
		remedy = "run " + s.cfg.UnbufferedCommand + ", so that it does not buffer its output"
	}
	err := fmt.Errorf("%s has read a line but not responded for %v: %s; one that does not respond to every line needs mode: each",
		s.cfg.Name, waited, remedy)
	if s.lines.waiting() > 1 { // One line of the first batch may be the cause.
		return err
	}
	return proc.UnusableOnNode(err)
}
