package worker

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"

	"weir/internal/base/platform"
	"weir/internal/worker/proc"
)

// Prints prepares a program that only produces data, as for a tap. It returns a function that runs the program once,
// without input. The program prints to stdout, a file that the caller closes.
//
// Child processes may outlive the program and keep printing. After the program has exited, the function therefore calls
// readRemaining, in which the caller reads that output. If readRemaining reports that stdout is still open, the children
// are killed.
//
// The function returns nil for exit code 0 and the codes in cfg.OK. Any other exit is an error, as is a command that cannot
// be run, which gives a *stream.ConfigError. The function terminates the program and its descendants when ctx is done. It
// must be used by one goroutine only.
func Prints(cfg Config) (func(ctx context.Context, stdout *os.File, readRemaining func() (stillOpen bool)) error, error) {
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, stdout *os.File, readRemaining func() bool) error {
		return p.runOnce(ctx, nil, stdout, readRemaining)
	}, nil
}

// Reads prepares a program that consumes a complete input, as for a whole-input role. It returns a function that runs the
// program once, with stdin as its entire input, and waits for it to exit. The caller owns the files stdin and stdout.
// Errors are as for Prints, and exit code 75 (EX_TEMPFAIL) is a stream.Retry. The function is safe for concurrent use.
func Reads(cfg Config) (func(ctx context.Context, stdin, stdout *os.File) error, error) {
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, stdin, stdout *os.File) error {
		if p.checker != nil {
			return p.runOnceChecked(ctx, stdin, stdout)
		}
		return p.runOnce(ctx, stdin, stdout, nil)
	}, nil
}

// runOnce runs one process to completion. stdin and readRemaining may be nil. See Prints for readRemaining.
func (p *program) runOnce(ctx context.Context, stdin io.Reader, stdout io.Writer, readRemaining func() bool) error {
	tail := p.stderrTails.Get().(*proc.Tail) // keeps the end of the program's stderr, for error messages
	defer p.stderrTails.Put(tail)
	slot := p.slotNumbers.acquire()
	defer p.slotNumbers.release(slot)
	cmd := p.NewProcess(ctx, slot)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, tail
	if p.logsAllStderr {
		tail.Prepare(nil, func(line []byte) { p.logStderrLine(ctx, line) })
	} else {
		tail.Prepare(p.StderrLog, func([]byte) {})
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if readRemaining != nil {
		platform.AwaitExit(cmd.Process.Pid)
		if readRemaining() {
			cmd.Tree.Kill()
		}
	}
	if p.logsAllStderr { // wait would close stderr after the grace period, although a slow log has not taken all lines yet.
		platform.AwaitExit(cmd.Process.Pid)
		tail.ReadPending()
	}
	_ = cmd.Wait(ctx) // ProcessState has the same information
	tail.Flush()
	switch code := cmd.ProcessState.ExitCode(); {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", p.Name, context.Cause(ctx))
	case code < 0 || !p.OKExitCodes[code]:
		return p.FailureOf(cmd.ProcessState, tail)
	}
	return nil
}

// logStderrLine logs a line without a rate limit. The log's handler may block until ctx is done.
func (p *program) logStderrLine(ctx context.Context, line []byte) {
	if len(line) > 0 {
		p.StderrLog.Log.WarnContext(ctx, "stderr", "line", string(bytes.TrimRight(line, "\r")))
	}
}

// Feed writes body to a program's input pipe, with fewer wakeups than a plain Write.
func Feed(pipe *os.File, body []byte) error {
	_, err := (&stdinWriter{body: body, omitNewline: true}).WriteTo(pipe)
	return err
}
