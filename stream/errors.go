package stream

import (
	"errors"
	"time"

	"weir/stream/internal/errclass"
)

// ExitCode returns the process exit code that err requests through a method named ExitCode, or 0 if it has none.
func ExitCode(err error) int {
	var e interface{ ExitCode() int }
	if errors.As(err, &e) {
		return e.ExitCode()
	}
	return 0
}

// Retry wraps a transient error that is not the record's fault, such as HTTP status 429, or exit code 75 of a role's
// program. The record is retried after the given delay, on this or another node, and the failure does not count towards
// its limit of attempts. If after is 0, the sender chooses the delay.
//
// Retry, Defer, Doubt, Poison and ConfigError are how handlers and sinks classify their errors. An error without a
// class counts as a failed attempt.
func Retry(after time.Duration, err error) error { return &errclass.Transient{Err: err, After: after} }

// Defer wraps a transient error like Retry, but for only one record. The difference matters for a sink: after Retry all
// its records wait, whereas after Defer only that record waits and the others proceed.
func Defer(after time.Duration, err error) error {
	return &errclass.Transient{Err: err, After: after, IsSingleRecord: true}
}

// Doubt wraps an error of uncertain cause, which may or may not be the record's fault. It counts as a failed attempt,
// but never creates a dead letter: on the last attempt it acts like Defer.
func Doubt(after time.Duration, err error) error {
	return &errclass.Transient{Err: err, After: after, IsSingleRecord: true, UsesAttempt: true}
}

// IsDeferred reports whether err came from Defer or Doubt.
func IsDeferred(err error) bool {
	e, ok := errors.AsType[*errclass.Transient](err)
	return ok && e.IsSingleRecord
}

// Poison wraps a permanent error, for which retrying cannot help, such as exit code 65 of a role's program. The entire
// record becomes a dead letter immediately.
func Poison(err error) error { return &errclass.Poison{Err: err} }

// HeaderLine is the name of a record header that is set on a dead letter that consists of only some lines of its record.
// The value lists their line numbers and ranges, such as 7 or 7-9.
const HeaderLine = "weir-line"

// PoisonLines is like Poison, but for only some lines of a block whose other lines were handled. The dead letter holds
// only these lines. numbers lists their line numbers, and becomes its HeaderLine.
func PoisonLines(err error, lines []byte, numbers string) error {
	return &errclass.Poison{Err: err, Lines: &errclass.Lines{Body: lines, Numbers: numbers}}
}

// RetryAfter reports whether err came from Retry, Defer or Doubt, and returns the requested delay.
func RetryAfter(err error) (after time.Duration, ok bool) {
	e, ok := errors.AsType[*errclass.Transient](err)
	if !ok {
		return 0, false
	}
	return e.After, true
}

// IsPoison reports whether err came from Poison or PoisonLines.
func IsPoison(err error) bool {
	_, ok := errors.AsType[*errclass.Poison](err)
	return ok
}

// Errors that an Emitter returns.
var (
	ErrBusy   = errors.New("no credit downstream: try again later")
	ErrClosed = errors.New("the emitter is closed: its handler has returned")
	ErrNoEdge = errors.New("no edge starts at this port")
)

// ConfigError means that a role can never work as configured, for example because its program does not exist. It stops
// the run immediately.
type ConfigError struct{ Err error }

func (e *ConfigError) Error() string { return e.Err.Error() }

func (e *ConfigError) Unwrap() error { return e.Err }

// ExitCode returns EX_CONFIG of sysexits.h.
func (e *ConfigError) ExitCode() int { return 78 }
