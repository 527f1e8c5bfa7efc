// Package exitcode has the exit codes of the command weir, and the error that carries one.
package exitcode

import (
	"errors"
	"fmt"
	"os/exec"
)

// The exit codes. Those from 65 to 78 are sysexits.h's, 124 is timeout(1)'s, and those above 128 the shell's.
const (
	OK          = 0
	Failed      = 1
	Usage       = 2
	WouldChange = 3
	Data        = 65
	Unreachable = 69
	Disk        = 74
	Busy        = 75
	Config      = 78
	TimedOut    = 124
	Interrupted = 130
	BrokenPipe  = 141
)

// Error is the exit code and the error of a verb that failed. Without an Err there is nothing to print.
type Error struct {
	Code int
	Err  error
}

func (e *Error) Error() string {
	if e.Err == nil {
		return "exit"
	}
	return e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// ErrInterrupted is the cause of a context that a signal ended.
var ErrInterrupted = errors.New("interrupted")

// Wrap gives err an exit code. If err is nil, the command exits without a message.
func Wrap(code int, err error) error { return &Error{code, err} }

// Errorf is fmt.Errorf with an exit code.
func Errorf(code int, format string, args ...any) error {
	return Wrap(code, fmt.Errorf(format, args...))
}

// FromProcessError is the code to exit with for a child process that ended with err.
func FromProcessError(err error) int {
	if ended, ok := errors.AsType[*exec.ExitError](err); ok && ended.ExitCode() > 0 {
		return ended.ExitCode()
	}
	return Failed
}
