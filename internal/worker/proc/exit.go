package proc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"weir/internal/failure/health"
	"weir/stream"
)

// Exit codes with which a shell, env or nice reports that it could not run the command (POSIX, "Exit Status for
// Commands").
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

// Exit codes with which a program classifies its own failure (sysexits.h).
const (
	ExitDataErr  = 65 // EX_DATAERR: the record is bad, so a retry cannot help
	exitTempfail = 75 // EX_TEMPFAIL: retry later, without counting an attempt
)

// ExitError describes how a failed program exited.
type ExitError struct {
	Name   string         // the program's name
	Code   int            // exit code, or -1 if a signal killed it
	Signal syscall.Signal // the signal that killed it, or 0
	Last   string         // the end of its stderr, at most 4 KiB
}

// Stderr returns the end of the program's stderr, for inclusion in a dead letter.
func (e *ExitError) Stderr() string { return e.Last }

func (e *ExitError) Error() string {
	status := fmt.Sprintf("exit %d", e.Code)
	switch {
	case e.Code < 0:
		status = "killed by " + unix.SignalName(e.Signal)
		// weir also sends SIGKILL, for example at a deadline, but then reports that reason instead of this error. So the signal
		// came from elsewhere, probably from the OOM killer.
		if e.Signal == syscall.SIGKILL {
			status += ", perhaps for lack of memory"
		}
	case e.Code == exitNotFound:
		status += ", program not found"
	case e.Code == exitNotExecutable:
		status += ", program not executable"
	}
	if e.Last == "" {
		return e.Name + ": " + status
	}
	return e.Name + ": " + status + ": " + e.Last
}

// ExitedOK reports whether a process has exited with code 0, or one under the key ok. ps may be nil.
func (p *Program) ExitedOK(ps *os.ProcessState) bool {
	return ps.ExitCode() >= 0 && p.OKExitCodes[ps.ExitCode()]
}

// PipeError takes the result of exec.Cmd.Wait, and returns an error only if reading or writing one of the pipes failed.
func (p *Program) PipeError(err error) error {
	if _, exit := errors.AsType[*exec.ExitError](err); err == nil || exit || errors.Is(err, exec.ErrWaitDelay) {
		return nil
	}
	return fmt.Errorf("run %s: %w", p.Name, err)
}

// OutputLimitError returns the reason to kill a process that has printed too much for one record.
func (p *Program) OutputLimitError() error {
	return outputTooLargeError(fmt.Sprintf("%s: printed more than %d bytes for one record and was killed: raise record-max", p.Name, p.MaxOutput-1))
}

// outputTooLargeError reports that a program printed more than a record may hold. If the input was a block of lines, weir
// can split it and run the program on each half, which may produce less.
type outputTooLargeError string

func (e outputTooLargeError) Error() string { return string(e) }

// Is makes the error match ErrOutputTooLarge.
func (outputTooLargeError) Is(err error) bool { return err == ErrOutputTooLarge }

// FailureOf builds the *ExitError for a failed process. It is wrapped in a *stream.ConfigError if the command could not
// be run, and in a stream.Retry if the program asked for a retry.
func (p *Program) FailureOf(ps *os.ProcessState, tail *Tail) error {
	e := &ExitError{Name: p.Name, Code: ps.ExitCode(), Last: tail.Excerpt()}
	if ws, ok := ps.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
		e.Signal = ws.Signal()
	}
	if e.Code == exitNotFound || e.Code == exitNotExecutable {
		return UnusableOnNode(e)
	}
	if e.Code == exitTempfail {
		return stream.Retry(0, e) // 0 lets the sender choose the delay
	}
	return e
}

// startError classifies a failure to start a process: a *stream.ConfigError if it is permanent, and otherwise a
// stream.Retry.
func (p *Program) startError(err error) error {
	switch {
	case errors.Is(err, syscall.ENOEXEC):
		return UnusableOnNode(fmt.Errorf("run %s: %s cannot be executed on this machine: check its #! line", p.Name, p.Path))
	case errors.Is(err, fs.ErrNotExist):
		// The executable existed when it was looked up, so the likely cause is a missing directory or interpreter.
		return UnusableOnNode(fmt.Errorf("run %s: %w: the program, the interpreter in its #! line or its "+
			"directory is gone", p.Name, err))
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.E2BIG):
		return UnusableOnNode(fmt.Errorf("run %s: %w", p.Name, err))
	}
	return stream.Retry(0, fmt.Errorf("run %s: %w", p.Name, err)) // out of memory or processes, which is temporary
}

// UnusableOnNode marks err as meaning that the program does not work on this node. A ConfigError normally stops the run.
// MarkLocal says that the cause may be specific to this machine, so the run continues if the program works on another node.
func UnusableOnNode(err error) error { return &stream.ConfigError{Err: health.MarkLocal(err)} }

// ErrOutputTooLarge stops the copying of an output that exceeds its limit.
var ErrOutputTooLarge = errors.New("output above the limit")
