package breaker

import (
	"fmt"
	"strings"
	"time"

	"weir/internal/failure/exitcode"
)

const (
	// maxPause is the longest pause that a batch run waits for.
	maxPause = time.Hour
	// maxRetryGap is longer than any delay that weir chooses for a waiting record. A role that makes no call for that long had
	// nothing to do, because its input was idle or other nodes have taken its records.
	maxRetryGap = time.Minute
)

// stallTimer measures how long all calls have been failing.
type stallTimer struct {
	since      time.Time // the first failure after the last success; zero if there is none
	retryDueAt time.Time // the time of the last failure, or the end of its pause
	// isOverdue is set if the timeout has passed, but calls that may yet succeed were in flight. It keeps the breaker open, so
	// that they come to an end.
	isOverdue bool
	// pendingStop is why the run must stop instead of making its next probe, or nil.
	pendingStop error
}

// PendingStop returns why the run must stop at a record that Offer has skipped, or nil.
func (b *Breaker) PendingStop() error { return b.stall.pendingStop }

// CancelStop allows another probe, because the caller will not stop the run.
func (b *Breaker) CancelStop() { b.stall.pendingStop = nil }

func (s *stallTimer) record(startedAt time.Time, pause time.Duration, now time.Time) {
	if s.since.IsZero() || startedAt.Sub(s.retryDueAt) > maxRetryGap {
		*s = stallTimer{since: now}
	}
	if due := now.Add(pause); due.After(s.retryDueAt) {
		s.retryDueAt = due
	}
}

type stallError struct{ error }

// ExitCode returns EX_TEMPFAIL, because the next run may continue.
func (stallError) ExitCode() int { return exitcode.Busy }

// Timeout returns how long all calls may fail before rule 5 stops the run, or 0 if it never does.
func (b *Breaker) Timeout() time.Duration {
	if !b.isBatch() || b.cfg.Limits.IsOff {
		return 0
	}
	return b.cfg.Limits.timeout(b.hasSucceeded)
}

// checkTimeout applies rule 5 to the failure of a record that would wait. It returns why the run must stop, or nil.
func (b *Breaker) checkTimeout(f Failure, class Class, pause time.Duration, now time.Time) error {
	timeout := b.Timeout()
	if timeout == 0 {
		return nil
	}
	if pause > maxPause {
		return stallError{fmt.Errorf("its endpoint asks for a pause of %v (%s): run this again after that",
			pause.Round(time.Second), oneLine(f.Err))}
	}
	b.stall.isOverdue = now.Sub(b.stall.since) >= timeout
	maySucceed := f.InFlight > 0 && pause == 0 // After a pause, the other records would only wait for its end.
	if !b.stall.isOverdue || maySucceed {
		return nil
	}
	return stallError{fmt.Errorf("all its calls have failed for %v, the last for %s (%s): fix the service and run this again; %s",
		timeout, f.Describe(), oneLine(f.Err), b.cfg.Advice(class))}
}

// Advice says how to get past records that wait after a failure of that class, although the service works.
func (s Service) Advice(class Class) string {
	declare := "exit with code 65 for them"
	switch {
	case s.IsEndpoint:
		declare = "list their status in dead"
	case s.IsFunction:
		declare = "raise BadDocument for them"
	case s.KeepsState:
		declare += " (in mode frame, respond with poison)"
	}
	if class == Unavailable {
		return fmt.Sprintf("if the records are bad, %s; to wait without a limit, set outage: off", declare)
	}
	return fmt.Sprintf("if the records are bad, %s, or set outage: off to make them dead letters", declare)
}

// oneLine joins the lines of an error, which may quote a program's stderr.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
