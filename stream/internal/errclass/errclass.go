// Package errclass has the types behind the errors that stream.Retry, stream.Poison and their relatives return. Roles only
// create such errors, whereas the data path also needs their details.
package errclass

import (
	"context"
	"errors"
	"time"

	"weir/internal/record/takeover"
)

// MaxDelay caps the delay that a handler or a sink may request. An HTTP endpoint can specify any 32-bit number of seconds.
const MaxDelay = (1<<32 - 1) * time.Second

// Transient is the error that stream.Retry, stream.Defer and stream.Doubt return.
type Transient struct {
	Err            error
	After          time.Duration
	IsSingleRecord bool // the error concerns one record, and not the entire store or service
	UsesAttempt    bool // the error counts as a failed attempt, unless that would be the last one
}

func (e *Transient) Error() string { return e.Err.Error() }
func (e *Transient) Unwrap() error { return e.Err }

// ExitCode returns EX_TEMPFAIL of sysexits.h.
func (e *Transient) ExitCode() int { return 75 }

// Poison is the error that stream.Poison and stream.PoisonLines return.
type Poison struct {
	Err   error
	Lines *Lines // nil if the entire record is bad
}

func (e *Poison) Error() string { return e.Err.Error() }
func (e *Poison) Unwrap() error { return e.Err }

// ExitCode returns EX_DATAERR of sysexits.h.
func (e *Poison) ExitCode() int { return 65 }

// Lines are the bad lines of a block.
type Lines struct {
	Body    []byte
	Numbers string // the value of stream.HeaderLine
}

// BadLines returns the lines that err concerns, or nil if it concerns an entire record. The outputs for the other lines are
// still sent.
func BadLines(err error) *Lines {
	if poison, ok := errors.AsType[*Poison](err); ok {
		return poison.Lines
	}
	return nil
}

// BadData wraps a stream.ConfigError, so that the run stops immediately, but has the exit code for bad data.
type BadData struct{ Err error }

func (e *BadData) Error() string { return e.Err.Error() }
func (e *BadData) Unwrap() error { return e.Err }

// ExitCode returns EX_DATAERR of sysexits.h.
func (e *BadData) ExitCode() int { return 65 }

// ErrHalted is the nack reason for a record whose processing a halt has prevented or interrupted.
var ErrHalted error = &Transient{Err: haltError{}}

// haltError matches context.Canceled, so that it is not logged.
type haltError struct{}

func (haltError) Error() string     { return "the role has halted" }
func (haltError) Is(err error) bool { return err == context.Canceled }

// IsUnstarted reports whether a handler has returned a record because the role has halted, or is still loading. That is no
// failure of the record, the node or the role's service.
func IsUnstarted(err error) bool {
	return errors.Is(err, ErrHalted) || errors.Is(err, takeover.ErrLoading)
}
