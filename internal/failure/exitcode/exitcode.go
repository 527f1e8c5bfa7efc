// Package exitcode defines the exit codes of the weir command, and an error type that carries one.
package exitcode

import (
	"errors"
	"fmt"
	"os/exec"
)

// Exit codes. Those from 65 to 78 come from sysexits.h, 124 from timeout(1), and those above 128 from the shell.
const (
	OK          = 0
	Failed      = 1
	Usage       = 2  // The flags or arguments are wrong.
	WouldChange = 3  // "weir plan" found a change.
	Data        = 65 // The input is bad.
	Unreachable = 69 // A node or server cannot be reached.
	Disk        = 74 // The disk is full or not writable.
	Busy        = 75 // The failure is temporary; try again.
	Config      = 78 // The pipeline file or a setting is wrong.
	TimedOut    = 124
	Interrupted = 130
	BrokenPipe  = 141 // The reader of the output has closed the pipe.
)

// Error is the error of a failed subcommand, together with its exit code. If Err is nil, no message is printed.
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

// ErrInterrupted is the cause of a context that was canceled by a signal.
var ErrInterrupted = errors.New("interrupted")

// Wrap attaches an exit code to err. The result is never nil: if err is nil, the command exits without a message.
func Wrap(code int, err error) error { return &Error{code, err} }

// Errorf is fmt.Errorf with an exit code.
func Errorf(code int, format string, args ...any) error {
	return Wrap(code, fmt.Errorf(format, args...))
}

// FromProcessError returns the code to exit with after a child process failed with err: the child's own exit code if
// it has one, and otherwise Failed.
func FromProcessError(err error) int {
	if exitErr, ok := errors.AsType[*exec.ExitError](err); ok && exitErr.ExitCode() > 0 {
		return exitErr.ExitCode()
	}
	return Failed
}
