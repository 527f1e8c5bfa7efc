// Package cmdchain runs a chain of commands that are connected by pipes, as a shell does.
//
// `weir pipe` parallelizes a shell pipeline by splitting its input into blocks of lines, and running the chain once for
// each block, either in its own process or on the nodes of a cluster.
package cmdchain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"weir/internal/base/pipes"
	"weir/internal/base/wait"
	"weir/internal/connector/text"
	"weir/internal/worker"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// Step is one element of a chain: an external command, or a Go function that behaves like one. It is unrelated to the
// built-in steps of a pipeline file.
type Step struct {
	// Run reads from in and writes to out. It must close neither.
	Run func(ctx context.Context, in, out *os.File) error
	// Pure marks a step without side effects. Such a step is canceled as soon as the next step has finished. Any other
	// step finds out when its next write fails, as in a shell.
	Pure bool

	// pipeMode says whether the step's ends of its pipes are in blocking mode, and whether they use Go's network poller.
	pipeMode pipeMode
	// upstreamDone, if not nil, is signaled when the previous step has finished and closed its pipe. A step that sleeps
	// between reads uses it to wake up early.
	upstreamDone chan struct{}
}

// Run runs the steps concurrently, each on its own goroutine and connected by pipes, and waits until all have finished.
// The first step reads from in, and the last one writes to out.
//
// Run returns the error of the earliest step in the chain that failed. A step's error is ignored if the next step had
// already finished, as head does when it has read enough. The exception is an error that means that the step's program
// could not be run at all.
func Run(ctx context.Context, in, out *os.File, steps ...Step) error {
	ins, outs := []*os.File{in}, []*os.File(nil)
	for i, reader := range steps[1:] {
		r, w, err := newPipe(reader.pipeMode, steps[i].pipeMode)
		if err != nil {
			for _, f := range slices.Concat(ins[1:], outs) {
				_ = f.Close() // The pipe was never used.
			}
			return stream.Retry(0, err) // Running out of descriptors is transient, so ask for a retry, with no particular delay.
		}
		ins, outs = append(ins, r), append(outs, w)
	}
	outs = append(outs, out)

	var wg sync.WaitGroup
	errs, finished := make([]error, len(steps)), make([]atomic.Bool, len(steps)+1)
	// cancelLatest cancels the step that was started most recently, if that step is Pure.
	cancelLatest := func() {}
	for i, step := range steps {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		cancelPrevious := cancelLatest
		if cancelLatest = func() {}; step.Pure {
			cancelLatest = stop
		}
		wg.Go(func() {
			err := step.Run(ctx, ins[i], outs[i])
			// A ConfigError means that the program could not be run at all.
			if _, notRunnable := errors.AsType[*stream.ConfigError](err); notRunnable || !finished[i+1].Load() {
				errs[i] = err
			}
			// Set the flag before closing the pipes. Closing them makes the previous step's next write fail, and that step must then
			// see the flag in order to ignore its error.
			finished[i].Store(true)
			if cancelPrevious(); i > 0 {
				_ = ins[i].Close() // A read end has nothing to flush.
			}
			if i < len(steps)-1 {
				_ = outs[i].Close() // Everything that was written is already in the pipe.
				wait.Notify(steps[i+1].upstreamDone)
			}
		})
	}
	wg.Wait()
	return cmp.Or(context.Cause(ctx), cmp.Or(errs...))
}

// newCommandStep returns a step that runs the command of cfg once. If the command fails, the step returns a
// *CommandError.
func newCommandStep(cfg workerconfig.Config) (Step, error) {
	// worker.Reads returns a function that executes the program with a file as its entire input, and waits until it exits.
	run, err := worker.Reads(cfg)
	// The command's process inherits the ends of its pipes, so they must stay in blocking mode.
	return Step{pipeMode: pipeInherited, Run: func(ctx context.Context, in, out *os.File) error {
		pipes.Grow(out) // Enlarge the pipe's kernel buffer, for throughput.
		err := run(ctx, in, out)
		exitErr, ok := errors.AsType[*worker.ExitError](err)
		if !ok {
			return err
		}
		exitErr.Name = cfg.Role // Name the user's command in messages, rather than sh.
		if _, notRunnable := errors.AsType[*stream.ConfigError](err); notRunnable {
			return err
		}
		// A negative code means that a signal killed the command.
		if exitErr.Code < 0 {
			return &CommandError{Code: exitSignalBase + int(exitErr.Signal), Reason: exitErr.Error()}
		}
		// exitErr.Last is the end of the command's stderr.
		return &CommandError{Code: exitErr.Code, Reason: exitErr.Error(), silent: exitErr.Last == ""}
	}}, err
}

// ignoreSilentExit1 wraps a command's step, so that exit code 1 with nothing on stderr counts as success. Programs such
// as diff and grep report a result that way, and a shell ignores the exit code of a command that is followed by a |.
func ignoreSilentExit1(step Step) Step {
	return Step{pipeMode: step.pipeMode, Run: func(ctx context.Context, in, out *os.File) error {
		err := step.Run(ctx, in, out)
		if cmdErr, ok := errors.AsType[*CommandError](err); ok && cmdErr.Code == exitFailure && cmdErr.silent {
			return nil
		}
		return err
	}}
}

// withoutRetries wraps the step of a command that runs on a single line, so that any exit code fails just that line, at
// the first attempt. The run stops only if the shell does not find the command's own program, which no line can cause.
func withoutRetries(step Step) Step {
	return Step{pipeMode: step.pipeMode, Run: func(ctx context.Context, in, out *os.File) error {
		err := step.Run(ctx, in, out)
		if e, ok := errors.AsType[*worker.ExitError](err); ok {
			if e.Code == exitNotFound && (strings.Contains(e.Last, e.Name+": not found") || strings.Contains(e.Last, e.Name+": command not found")) {
				return err
			}
			err = &CommandError{Code: e.Code, Reason: e.Error()}
		}
		if cmdErr, ok := errors.AsType[*CommandError](err); ok {
			cmdErr.final = true
		}
		return err
	}}
}

// CopyStep returns a step that copies its input to its output. Commands run in their own process groups, where they
// cannot read from a terminal, so a chain that reads a terminal must start with this step.
func CopyStep() Step {
	return Step{Pure: true, Run: func(ctx context.Context, in, out *os.File) error {
		// io.Copy would not stop reading when ctx is done, so this borrows the reader with which taps split input into blocks,
		// text.BlockSplitter. Its method Rest copies all remaining input without splitting it.
		return text.NewBlockSplitter(in, text.Config{}).Rest(ctx, out)
	}}
}

// These exit codes have a conventional meaning in shells or in sysexits.h.
const (
	exitFailure    = 1
	exitBadData    = 65
	exitTempfail   = 75
	exitNotFound   = 127
	exitSignalBase = 128 // plus the number of the signal that killed the process
	exitBrokenPipe = exitSignalBase + int(syscall.SIGPIPE)
)

// CommandError reports that a command exited with a failure code, or was killed by a signal.
type CommandError struct {
	Code   int // as a shell reports it in $?
	Reason string

	final  bool // the command must not be tried again
	silent bool // the command wrote nothing to stderr
}

func (e *CommandError) Error() string { return e.Reason }

// ExitCode returns the code with which weir should exit. The command's codes for bad data and for a broken pipe are
// passed through, because weir uses them in the same sense. Every other code becomes exitFailure.
func (e *CommandError) ExitCode() int {
	if e.Code == exitBadData || e.Code == exitBrokenPipe {
		return e.Code
	}
	return exitFailure
}

// WithLineRange returns a copy of e whose message names the input lines that the command was given. Users need this,
// because line numbers in the command's own message are relative to the first of those lines.
func (e *CommandError) WithLineRange(first, last int64) *CommandError {
	lines := fmt.Sprintf("lines %d to %d", first, last)
	if first == last {
		lines = fmt.Sprintf("line %d", first)
	}
	return &CommandError{Code: e.Code, Reason: fmt.Sprintf("on %s: %s", lines, e.Reason)}
}
