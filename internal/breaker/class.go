package breaker

import (
	"errors"
	"time"

	"weir/internal/exitcode"
)

// A Class says what a failed call reveals about its record and about the service.
type Class int

const (
	// Failed may be the fault of either side, as with status 500, a timeout or exit code 1. The record gets all its attempts.
	Failed Class = iota
	// Rejected is usually the fault of the record, as with status 400. Two calls are enough to blame the record.
	Rejected
	// Denied usually concerns the URL or the client, as with status 401 or 404.
	Denied
	// Unavailable almost always concerns the service, as with status 502. Only a later success can put the blame on the record.
	Unavailable
	// Transient asks for a later retry, as with status 503 or exit code 75. The record is never blamed.
	Transient
	// Throttled is a Transient failure that a Throttle deals with, so it does not open the breaker.
	Throttled
	// Widespread means that so many lines of a block have failed in a row that the service is suspected.
	Widespread
	// Held is a failure for which a breaker has already chosen the delay of the retry.
	Held
	// Final needs no evidence: it is an explicit result such as exit code 65, or the record has already been blamed.
	Final
)

// canBlame reports whether failures of this class can end in a dead letter.
func (c Class) canBlame() bool { return c <= Unavailable || c == Widespread }

type markedError struct {
	error
	class Class
	pause time.Duration
}

func (e *markedError) Unwrap() error { return e.error }

// Mark attaches a class to an error. Code that has no breaker treats the result like err.
func Mark(err error, class Class) error { return &markedError{error: err, class: class} }

// MarkWithPause is like Mark, for a service that has asked for no further calls during pause.
func MarkWithPause(err error, class Class, pause time.Duration) error {
	return &markedError{err, class, pause}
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
				return Transient, 0
			case exitcode.Data, exitcode.Config:
				return Final, 0
			}
		}
	}
	return Failed, 0
}
