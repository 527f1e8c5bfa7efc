package worker

import (
	"context"
	"fmt"
	"io"
	"os"

	"weir/internal/base/platform"
)

// Prints returns a function that runs the program once, without input. The program prints to stdout, a file that the caller
// closes. When the process has ended, the function calls rest. There the caller reads what processes print that the program
// left behind; rest reports whether one of them still holds stdout and is to be killed.
//
// It returns nil for one of the exit codes that OK has, and ends the program and its descendants with ctx. Errors are those of New's
// handler: a *stream.ConfigError where there is nothing to run. One goroutine uses it.
func Prints(cfg Config) (func(ctx context.Context, stdout *os.File, rest func() (held bool)) error, error) {
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, stdout *os.File, rest func() bool) error {
		return p.once(ctx, nil, stdout, rest)
	}, nil
}

// Reads returns a function that runs the program once, with stdin as its whole input, and returns when it has ended. stdin and
// stdout are files of the caller. Errors are those of Prints; exit code 75 is a stream.Retry. Several goroutines may call it.
func Reads(cfg Config) (func(ctx context.Context, stdin, stdout *os.File) error, error) {
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, stdin, stdout *os.File) error {
		return p.once(ctx, stdin, stdout, nil)
	}, nil
}

// once runs one process to its end. stdin and rest may be nil; see Prints for rest.
func (p *program) once(ctx context.Context, stdin io.Reader, stdout *os.File, rest func() bool) error {
	errs := p.tails.Get().(*tail)
	defer p.tails.Put(errs)
	cmd := p.command(ctx)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, errs
	errs.begin(p.stderr, func([]byte) {})
	if err := p.start(cmd); err != nil {
		return err
	}
	if rest != nil {
		platform.AwaitExit(cmd.Process.Pid)
		if rest() {
			cmd.tree.Kill()
		}
	}
	_ = p.wait(ctx, cmd) // the state says it too
	errs.end()
	switch code := cmd.ProcessState.ExitCode(); {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", p.name, context.Cause(ctx))
	case code < 0 || !p.ok[code]:
		return p.exitError(cmd.ProcessState, errs)
	}
	return nil
}

// Feed writes body to the pipe from which a program reads, and wakes up less often for that than a plain Write does.
func Feed(pipe *os.File, body []byte) error {
	_, err := (&input{body: body, exact: true}).WriteTo(pipe)
	return err
}
