package worker

import (
	"context"
	"fmt"
	"io"
	"os"

	"weir/internal/base/platform"
)

// Prints returns a function that runs a program as a source of data: once, and without input. The program prints to
// stdout, a file that the caller closes. After the process has exited, the function calls readRemaining, in which the
// caller reads what leftover descendants still print. readRemaining reports whether one of them still holds stdout
// open, in which case they are killed.
//
// The function returns nil for exit code 0 and the codes in cfg.OK. It terminates the program and its descendants when
// ctx is done. Its errors are those of the handler from New, including a *stream.ConfigError if the command cannot be
// run. It must be used by one goroutine only.
func Prints(cfg Config) (func(ctx context.Context, stdout *os.File, readRemaining func() (stillOpen bool)) error, error) {
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, stdout *os.File, readRemaining func() bool) error {
		return p.runOnce(ctx, nil, stdout, readRemaining)
	}, nil
}

// Reads returns a function that runs a program once, with stdin as its entire input, and waits for it to exit. The
// caller owns the files stdin and stdout. Errors are as for Prints, and exit code 75 is a stream.Retry. The function is
// safe for concurrent use.
func Reads(cfg Config) (func(ctx context.Context, stdin, stdout *os.File) error, error) {
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, stdin, stdout *os.File) error {
		return p.runOnce(ctx, stdin, stdout, nil)
	}, nil
}

// runOnce runs one process to completion. stdin and readRemaining may be nil. See Prints for readRemaining.
func (p *program) runOnce(ctx context.Context, stdin io.Reader, stdout *os.File, readRemaining func() bool) error {
	tail := p.stderrTails.Get().(*stderrTail)
	defer p.stderrTails.Put(tail)
	cmd := p.newProcess(ctx)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, tail
	tail.prepare(p.stderrLog, func([]byte) {})
	if err := p.start(cmd); err != nil {
		return err
	}
	if readRemaining != nil {
		platform.AwaitExit(cmd.Process.Pid)
		if readRemaining() {
			cmd.tree.Kill()
		}
	}
	_ = p.wait(ctx, cmd) // ProcessState has the same information
	tail.flush()
	switch code := cmd.ProcessState.ExitCode(); {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", p.name, context.Cause(ctx))
	case code < 0 || !p.okExitCodes[code]:
		return p.exitError(cmd.ProcessState, tail)
	}
	return nil
}

// Feed writes body to a program's input pipe, with fewer wakeups than a plain Write.
func Feed(pipe *os.File, body []byte) error {
	_, err := (&stdinWriter{body: body, omitNewline: true}).WriteTo(pipe)
	return err
}
