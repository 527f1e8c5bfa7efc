package breaker

import (
	"fmt"
	"strings"
	"time"

	"weir/internal/exitcode"
)

const (
	// StallLimit is how long a batch run waits while all calls of a role fail. One pause that the service has asked for is
	// added to it.
	StallLimit = 5 * time.Minute
	// firstSuccessLimit replaces StallLimit if the service responds, but has failed many records and handled none. A mistake
	// in the program or the request is then more likely than an outage.
	firstSuccessLimit = 30 * time.Second
	// maxPause is the longest pause that a batch run waits for.
	maxPause = time.Hour
	// maxRetryGap is longer than any delay that weir chooses before a retry. A role that makes no call for that long had
	// nothing to do, because other nodes have taken its records.
	maxRetryGap = time.Minute
)

// stallTimer measures how long all calls have been failing.
type stallTimer struct {
	since        time.Time // zero if the last call has made progress
	retryDueAt   time.Time // the time of the last failure, or the end of its pause
	longestPause time.Duration
}

func (s *stallTimer) record(startedAt time.Time, pause time.Duration, now time.Time) {
	if s.since.IsZero() || startedAt.Sub(s.retryDueAt) > maxRetryGap {
		*s = stallTimer{since: now}
	}
	if due := now.Add(pause); due.After(s.retryDueAt) {
		s.retryDueAt = due
	}
	s.longestPause = max(s.longestPause, pause)
}

type stallError struct{ error }

// ExitCode returns EX_TEMPFAIL, because the next run may continue.
func (stallError) ExitCode() int { return exitcode.Busy }

// stopsEarly reports whether firstSuccessLimit applies.
func (b *Breaker) stopsEarly() bool {
	return b.cfg.Policy == StopWhenStalled && b.isOpen && !b.HasSucceeded() && b.lastClass <= Denied
}

// stopReason returns the reason why the run must stop at this failure, or nil.
func (b *Breaker) stopReason(f Failure, class Class, pause time.Duration, now time.Time) error {
	limit := StallLimit
	if b.stopsEarly() {
		limit = firstSuccessLimit
	}
	switch {
	case b.cfg.Policy != StopWhenStalled:
		return nil
	case pause > maxPause:
		return stallError{fmt.Errorf("its endpoint asks for a pause of %v (%s): run this again after that", pause.Round(time.Second), oneLine(f.Err))}
	// Another call may yet succeed, unless the other records are only waiting for a Throttle.
	case f.InFlight > 0 && class != Throttled || now.Sub(b.stall.since) < limit+b.stall.longestPause:
		return nil
	}
	return stallError{fmt.Errorf("all its calls have failed for %v (%s): run this again when that is fixed%s", limit, oneLine(f.Err), b.Advice())}
}

// Advice returns the end of a message about failing calls, which says how to get past the records if they are bad.
func (b *Breaker) Advice() string {
	switch {
	case !b.lastClass.canBlame():
		return ""
	case b.cfg.IsEndpoint && b.lastClass == Failed: // A timeout, or a response that accept rejects, has no status to list.
		return "; if the records are bad, list their status in dead or set attempts: 1, and if the calls are slow, raise timeout"
	case b.cfg.IsEndpoint && b.lastClass == Rejected: // A response that cannot be merged has no status to list either.
		return "; if the records are bad, list their status in dead or set attempts: 1"
	case b.cfg.IsEndpoint:
		return "; if the records are bad, list their status in dead"
	case b.cfg.KeepsState:
		return "; if the records are bad, exit with code 65 for them (in mode frame, respond with poison) or set attempts: 1, and if the calls are slow, raise deadline"
	}
	return "; if the records are bad, exit with code 65 for them or set attempts: 1, and if the calls are slow, raise deadline"
}

// oneLine joins the lines of an error, which may quote a program's stderr.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
