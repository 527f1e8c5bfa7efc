package ship

import (
	"errors"
	"fmt"
)

// ErrRejected matches the permanent errors, which a retry cannot fix: an invalid name or manifest, a file that has
// changed, or a bundle that exceeds the cache limit. The message of each is one sentence for the user. After any
// other error, a retry may succeed.
var ErrRejected = errors.New("the files cannot be shipped")

// rejectionError is a permanent error. It matches ErrRejected, but has its own message.
type rejectionError string

func (r rejectionError) Error() string { return string(r) }

func (r rejectionError) Is(target error) bool { return target == ErrRejected }

// Reject returns an error with the given message that matches ErrRejected.
func Reject(message string) error { return rejectionError(message) }

// rejectf formats a rejectionError.
func rejectf(format string, args ...any) error { return rejectionError(fmt.Sprintf(format, args...)) }
