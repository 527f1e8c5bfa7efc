// Package cmdchain runs commands that pipes join, as a shell does. A Handler runs such a chain on each block of `weir pipe`, in that process
// or on the nodes of a cluster. Run has a goroutine for each step, and waits for them all.
package cmdchain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"weir/internal/base/wait"
	"weir/node/pipes"
	"weir/node/tap"
	"weir/node/worker"
	"weir/stream"
)

// Step is a part of a chain.
type Step struct {
	// Run reads in and writes out, and closes neither.
	Run func(ctx context.Context, in, out *os.File) error
	// Pure says that the step does nothing but print. It is stopped as soon as the next step has ended. Any other step learns that
	// from its next write, as in a shell.
	Pure bool

	access access
	ended  chan struct{} // a flag, or nil: the step before this one has ended and closed its pipe
}

// Run runs the steps at once, joined by pipes, until all have ended. It returns the error of the first step that has one. An error
// does not count if the next step had ended before, as head does, unless there was no program to run.
func Run(ctx context.Context, in, out *os.File, steps ...Step) error {
	ins, outs := []*os.File{in}, []*os.File(nil)
	for i, reader := range steps[1:] {
		r, w, err := newPipe(reader.access, steps[i].access)
		if err != nil {
			for _, f := range slices.Concat(ins[1:], outs) {
				_ = f.Close() // it was not used
			}
			return stream.Retry(0, err)
		}
		ins, outs = append(ins, r), append(outs, w)
	}
	outs = append(outs, out)

	var all sync.WaitGroup
	errs, ended := make([]error, len(steps)), make([]atomic.Bool, len(steps)+1)
	stopUpstream := func() {}
	for i, step := range steps {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		done := stopUpstream
		if stopUpstream = func() {}; step.Pure {
			stopUpstream = stop
		}
		all.Go(func() {
			err := step.Run(ctx, ins[i], outs[i])
			if _, missing := errors.AsType[*stream.ConfigError](err); missing || !ended[i+1].Load() {
				errs[i] = err
			}
			ended[i].Store(true) // before the neighbours can notice
			if done(); i > 0 {
				_ = ins[i].Close() // it was only read
			}
			if i < len(steps)-1 {
				_ = outs[i].Close() // a pipe has all that was written
				wait.Notify(steps[i+1].ended)
			}
		})
	}
	all.Wait()
	return cmp.Or(context.Cause(ctx), cmp.Or(errs...))
}

// once returns a step that runs a command once, by sh -c. Its error is a *Failure if the command fails.
func once(cfg worker.Config) (Step, error) {
	run, err := worker.Reads(cfg)
	return Step{access: inherited, Run: func(ctx context.Context, in, out *os.File) error {
		pipes.Grow(out)
		err := run(ctx, in, out)
		exit, ok := errors.AsType[*worker.ExitError](err)
		if !ok {
			return err
		}
		exit.Name = cfg.Role // not sh
		if _, missing := errors.AsType[*stream.ConfigError](err); missing {
			return err
		}
		if exit.Code < 0 {
			return &CommandError{Code: exitSignal + int(exit.Signal), Reason: exit.Error()}
		}
		return &CommandError{Code: exit.Code, Reason: exit.Error(), silent: exit.Last == ""}
	}}, err
}

// piped returns a step of once for which exit code 1 without a message is no failure. That is how diff and programs like grep give a
// result, and a shell ignores it before a |.
func piped(step Step) Step {
	return Step{access: step.access, Run: func(ctx context.Context, in, out *os.File) error {
		err := step.Run(ctx, in, out)
		if f, ok := errors.AsType[*CommandError](err); ok && f.Code == exitFailed && f.silent {
			return nil
		}
		return err
	}}
}

// CopyStep returns a step that passes its input on. A command runs in a process group of its own, so it needs one to read a terminal.
func CopyStep() Step {
	return Step{Pure: true, Run: func(ctx context.Context, in, out *os.File) error {
		return tap.NewCutter(in, tap.Config{}).Rest(ctx, out)
	}}
}

// Exit codes that mean something to a shell, or by sysexits.h.
const (
	exitFailed   = 1
	exitData     = 65
	exitTempfail = 75
	exitSignal   = 128 // and the number of the signal
	exitNoReader = exitSignal + int(syscall.SIGPIPE)
)

// CommandError says that a command has failed.
type CommandError struct {
	Code   int // as a shell has it in $?
	Reason string

	silent bool // it wrote nothing to stderr
}

func (f *CommandError) Error() string { return f.Reason }

// ExitCode is that of weir. It is the command's only where both mean the same by it.
func (f *CommandError) ExitCode() int {
	if f.Code == exitData || f.Code == exitNoReader {
		return f.Code
	}
	return exitFailed
}

// WithLineRange adds which lines of its input the command had. The numbers in its own message count from the first of them.
func (f *CommandError) WithLineRange(first, last int64) *CommandError {
	lines := fmt.Sprintf("lines %d to %d", first, last)
	if first == last {
		lines = fmt.Sprintf("line %d", first)
	}
	return &CommandError{Code: f.Code, Reason: fmt.Sprintf("on %s: %s", lines, f.Reason)}
}
