package stream

import (
	"errors"
	"maps"
	"time"

	"weir/stream/internal/retry"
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
func Retry(after time.Duration, err error) error { return &retryError{error: err, after: after} }

// Defer wraps a transient error like Retry, but for only one record. The difference matters for a sink: after Retry all
// its records wait, whereas after Defer only that record waits and the others proceed.
func Defer(after time.Duration, err error) error {
	return &retryError{error: err, after: after, singleRecord: true}
}

// Doubt wraps an error of uncertain cause, which may or may not be the record's fault. It counts as a failed attempt,
// but never creates a dead letter: on the last attempt it acts like Defer.
func Doubt(after time.Duration, err error) error {
	return &retryError{error: err, after: after, singleRecord: true, usesAttempt: true}
}

// IsDeferred reports whether err came from Defer or Doubt.
func IsDeferred(err error) bool {
	e, ok := errors.AsType[*retryError](err)
	return ok && e.singleRecord
}

// Poison wraps a permanent error, for which retrying cannot help, such as exit code 65 of a role's program. The entire
// record becomes a dead letter immediately.
func Poison(err error) error { return &poisonError{err, nil} }

// HeaderLine is the name of a record header that is set on a dead letter that consists of only some lines of its record.
// The value lists their line numbers and ranges, such as 7 or 7-9.
const HeaderLine = "weir-line"

// PoisonLines is like Poison, but for only some lines of a block whose other lines were handled. The dead letter holds
// only these lines. numbers lists their line numbers, and becomes its HeaderLine.
func PoisonLines(err error, lines []byte, numbers string) error {
	return &poisonError{err, &poisonedLines{lines, numbers}}
}

// retryError is the error that Retry, Defer and Doubt return.
type retryError struct {
	error
	after        time.Duration
	singleRecord bool // the error concerns one record, and not the entire store or service
	usesAttempt  bool // the error counts as a failed attempt, unless that would be the last one
}

func (e *retryError) Unwrap() error { return e.error }

// ExitCode returns EX_TEMPFAIL of sysexits.h.
func (e *retryError) ExitCode() int { return 75 }

// RetryAfter reports whether err came from Retry, Defer or Doubt, and returns the requested delay.
func RetryAfter(err error) (after time.Duration, ok bool) {
	e, ok := errors.AsType[*retryError](err)
	if !ok {
		return 0, false
	}
	return e.after, true
}

// IsPoison reports whether err came from Poison or PoisonLines.
func IsPoison(err error) bool {
	_, ok := errors.AsType[*poisonError](err)
	return ok
}

type poisonError struct {
	error
	lines *poisonedLines // nil if the entire record is bad
}

type poisonedLines struct {
	body        []byte
	lineNumbers string
}

// isPartialFailure reports whether err concerns only some lines of a record. The outputs for the other lines are still
// sent.
func isPartialFailure(err error) bool {
	poison, ok := errors.AsType[*poisonError](err)
	return ok && poison.lines != nil
}

// extractFrom returns r reduced to the bad lines, for use as a dead letter.
func (l *poisonedLines) extractFrom(r Record) Record {
	header := make(map[string]string)
	maps.Copy(header, r.Header)
	header[HeaderLine] = l.lineNumbers
	r.Body, r.Header = l.body, header
	return r
}

func (e *poisonError) Unwrap() error { return e.error }

// ExitCode returns EX_DATAERR of sysexits.h.
func (e *poisonError) ExitCode() int { return 65 }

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

// classOf returns the classes in which err is wrapped.
func classOf(err error) (c retry.ErrorClass) {
	if e, ok := errors.AsType[*retryError](err); ok {
		c = retry.ErrorClass{IsTransient: true, IsDoubt: e.usesAttempt, After: e.after}
	}
	_, c.IsConfig = errors.AsType[*ConfigError](err)
	c.IsPoison = IsPoison(err)
	return c
}
