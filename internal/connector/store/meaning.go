package store

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"weir/internal/health"
	"weir/stream"
)

// ErrorClass is what an error of a store says about a Write.
type ErrorClass int

// The meanings of errors.
const (
	Unclassified ErrorClass = iota // its code does not tell
	BadRecord                      // the store does not take the record
	Transient                      // the store takes it later
	Permanent                      // somebody must change the store or the pipeline
)

// Wrap marks an error with this meaning.
func (m ErrorClass) Wrap(err error) error {
	switch m {
	case BadRecord:
		return stream.Poison(err)
	case Transient:
		return stream.Retry(0, err)
	case Permanent:
		return &stream.ConfigError{Err: health.MarkLocal(err)} // A login or a file may differ between machines.
	}
	return UnclassifiedError{Err: err}
}

// UnclassifiedError is an error of unknown meaning. No Write returns one.
type UnclassifiedError struct {
	Err   error
	Where string // the functions in which Postgres has met it
	Late  bool   // it may come from a trigger that runs after the unique keys are checked
}

func (d UnclassifiedError) Error() string { return d.Err.Error() }

// IsUnclassified reports whether an error is a Doubt.
func IsUnclassified(err error) bool {
	_, ok := errors.AsType[UnclassifiedError](err)
	return ok
}

// MayBeBadRecord reports whether an error may be about the rows.
func MayBeBadRecord(err error) bool { return stream.IsPoison(err) || IsUnclassified(err) }

// HasErrorClass reports whether an error has been given its meaning.
func HasErrorClass(err error) bool { return stream.ExitCode(err) != 0 || IsUnclassified(err) }

const (
	// RetryTimeout is how long an error of unknown meaning is waited out: longer than a failover or a restart takes.
	RetryTimeout = 5 * time.Minute
	// InitialRetryTimeout is the same for a store that has taken nothing yet. Little work is lost, and the user is likely to be there.
	InitialRetryTimeout = 30 * time.Second
)

// RetryBudget remembers since when a store has had errors of unknown meaning. The zero value has seen none.
type RetryBudget struct {
	Endless bool          // it is never over
	limit   time.Duration // 0 = patienceFirst
	Since   time.Time     // of the first error since the last success
}

// RecordSuccess notes that the store has taken a Write.
func (p *RetryBudget) RecordSuccess() { p.limit, p.Since = RetryTimeout, time.Time{} }

// RecordFailure notes an error of unknown meaning. It returns the error that stops the run, or nil if the sink is to wait.
func (p *RetryBudget) RecordFailure(err error) error {
	if p.Since.IsZero() {
		p.Since = time.Now()
	}
	if limit := cmp.Or(p.limit, InitialRetryTimeout); !p.Endless && time.Since(p.Since) >= limit {
		return &stream.ConfigError{Err: health.MarkLocal(fmt.Errorf("%v (tried for %v)", err, limit))}
	}
	return nil
}

// WrapError returns what a Write reports for an error that is not about a row. An unknown error is retried until the patience is over.
func (p *RetryBudget) WrapError(m ErrorClass, err error) error {
	if m != Unclassified {
		return m.Wrap(err)
	}
	return cmp.Or(p.RecordFailure(err), stream.Retry(0, errors.New(err.Error())))
}
