package breaker

import (
	"errors"
	"time"

	"weir/internal/failure/exitcode"
)

// A Class is the row of rule 1 to which a failure belongs.
type Class int

const (
	// Failed may be the fault of the record or of the service, as with exit code 1 or status 400. It uses an attempt.
	Failed Class = iota
	// Unavailable concerns the service, as with exit code 75 or status 503. It uses no attempt.
	Unavailable
	// Bad concerns the record, as with exit code 65. It makes a dead letter immediately.
	Bad
	// Neutral is no result of a call, as for a record that was never sent. It cannot open the breaker.
	Neutral
)

// ErrUncertain is in the chain of a Failed error that suggests an outage, although the call may have had a side effect.
// Such a failure uses an attempt even while the breaker is open.
var ErrUncertain = errors.New("the service may have carried out the request")

type markedError struct {
	error
	class    Class
	pause    time.Duration
	decision *Decision // nil unless the failure has been reported to the breaker
}

func (e *markedError) Unwrap() error { return e.error }

// Mark attaches a class to an error. Code that has no breaker treats the result like err.
func Mark(err error, class Class) error { return &markedError{error: err, class: class} }

// MarkWithPause is like Mark, for a service that has asked for no further calls during pause.
func MarkWithPause(err error, class Class, pause time.Duration) error {
	return &markedError{error: err, class: class, pause: pause}
}

// MarkDecided attaches what must happen to the record of an error. The inlet applies d, and does not report the error.
func MarkDecided(err error, d Decision) error {
	return &markedError{error: err, class: Neutral, decision: &d}
}

// DecisionOf returns the decision that the outermost mark of an error has, if any.
func DecisionOf(err error) (d Decision, ok bool) {
	if e, isMarked := errors.AsType[*markedError](err); isMarked && e.decision != nil {
		return *e.decision, true
	}
	return d, false
}

// Classify returns the class of an error, and the pause that the service has asked for. The outermost mark or exit code
// in the error's chain decides.
func Classify(err error) (class Class, pause time.Duration) {
	for ; err != nil; err = errors.Unwrap(err) {
		switch e := err.(type) {
		case *markedError:
			return e.class, e.pause
		case interface{ ExitCode() int }:
			switch e.ExitCode() {
			case exitcode.Busy:
				return Unavailable, 0
			case exitcode.Data:
				return Bad, 0
			case exitcode.Config:
				return Neutral, 0
			}
		}
	}
	return Failed, 0
}
