package store

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"weir/internal/failure/health"
	"weir/stream"
)

// ErrorClass says what an error from an external store, such as a database, implies for a sink's Write. Each sink maps
// its store's error codes to these classes. The class decides whether the record becomes a dead letter, the Write is
// retried, or the run stops.
type ErrorClass int

// The error classes.
const (
	Unclassified ErrorClass = iota // the error code does not reveal the class
	BadRecord                      // the store rejects this record
	Transient                      // the store will accept the record later
	Permanent                      // somebody must change the store or the pipeline
)

// Wrap wraps err in the error type that represents the class.
func (c ErrorClass) Wrap(err error) error {
	switch c {
	case BadRecord:
		return stream.Poison(err)
	case Transient:
		return stream.Retry(0, err) // A delay of 0 lets the caller choose when to retry.
	case Permanent:
		// A ConfigError normally stops the run. But credentials and files may differ between machines, so MarkLocal says that
		// the cause may be specific to this node. The run then continues if another node can do the sink's work.
		return &stream.ConfigError{Err: health.MarkLocal(err)}
	}
	return UnclassifiedError{Err: err}
}

// UnclassifiedError wraps an error whose class is unknown. A sink uses it only internally: before its Write returns, it
// must decide on a bad record, a retry or a stop.
type UnclassifiedError struct {
	Err   error
	Where string // for Postgres: the stack of SQL functions in which the error occurred
	// Late is true if the error may come from an AFTER trigger, which runs after the table's unique keys are checked. That
	// matters when the sink inserts a known good row to find out whether the rejected row is at fault: if a unique key
	// rejects the good row, it has not reached the trigger, and proves nothing.
	Late bool
}

func (e UnclassifiedError) Error() string { return e.Err.Error() }

// IsUnclassified reports whether err is or wraps an UnclassifiedError.
func IsUnclassified(err error) bool {
	_, ok := errors.AsType[UnclassifiedError](err)
	return ok
}

// MayBeBadRecord reports whether the rows being written may have caused err.
func MayBeBadRecord(err error) bool { return stream.IsPoison(err) || IsUnclassified(err) }

// HasErrorClass reports whether err has already been wrapped by ErrorClass.Wrap. The errors for BadRecord, Transient
// and Permanent each specify a nonzero exit code for the process, which a store's own errors do not.
func HasErrorClass(err error) bool { return stream.ExitCode(err) != 0 || IsUnclassified(err) }

const (
	// RetryTimeout is how long unclassified errors are retried. It is longer than a failover or a restart of the store
	// takes.
	RetryTimeout = 5 * time.Minute
	// InitialRetryTimeout replaces RetryTimeout until the store has accepted its first Write. Stopping then loses
	// little work, and the user is probably still watching.
	InitialRetryTimeout = 30 * time.Second
)

// RetryBudget limits how long a sink retries unclassified errors before it stops the run. The zero value is ready to
// use.
type RetryBudget struct {
	Endless bool          // if true, there is no time limit, and the sink retries forever
	timeout time.Duration // 0 means InitialRetryTimeout
	Since   time.Time     // when the current series of failures started; zero after a success
}

// RecordSuccess records that the store has accepted a Write, which resets the budget.
func (b *RetryBudget) RecordSuccess() { b.timeout, b.Since = RetryTimeout, time.Time{} }

// RecordFailure records an unclassified error. It returns nil if the sink should retry, and the error that stops the
// run once the budget is used up.
func (b *RetryBudget) RecordFailure(err error) error {
	if b.Since.IsZero() {
		b.Since = time.Now()
	}
	if timeout := cmp.Or(b.timeout, InitialRetryTimeout); !b.Endless && time.Since(b.Since) >= timeout {
		return &stream.ConfigError{Err: health.MarkLocal(fmt.Errorf("%v (tried for %v)", err, timeout))}
	}
	return nil
}

// WrapError returns what a Write reports for an error that no particular row has caused. An unclassified error is
// retried until the budget is used up.
func (b *RetryBudget) WrapError(class ErrorClass, err error) error {
	if class != Unclassified {
		return class.Wrap(err)
	}
	if err := b.RecordFailure(err); err != nil {
		return err
	}
	return stream.Retry(0, errors.New(err.Error()))
}
