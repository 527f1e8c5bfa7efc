package health

import "errors"

// ErrAbandoned ends the context of a write whose records go to other nodes. A sink takes back what it can of that write.
var ErrAbandoned = errors.New("the write is abandoned, since the node is taken out of its role")

// Begun marks a Local error of a record that has one attempt, and on which work may have begun. No node may run it again.
func Begun(err error) error { return begunError{err} }

// IsBegun reports whether Begun has marked an error.
func IsBegun(err error) bool {
	_, ok := errors.AsType[begunError](err)
	return ok
}

type begunError struct{ error }

func (e begunError) Unwrap() error { return e.error }
