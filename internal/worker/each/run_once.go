package each

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"

	"weir/internal/base/platform"
	"weir/internal/worker/proc"
	"weir/stream"
)

// RunOnce runs one process to completion. stdin and readRemaining may be nil. See worker.Prints for readRemaining.
func (p *Runner) RunOnce(ctx context.Context, stdin io.Reader, stdout io.Writer, readRemaining func() bool) error {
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
func (p *Runner) logStderrLine(ctx context.Context, line []byte) {
	if len(line) > 0 {
		p.StderrLog.Log.WarnContext(ctx, "stderr", "line", string(bytes.TrimRight(line, "\r")))
	}
}

// RunWhole is RunOnce for a whole-input role. With the key accept, the output reaches stdout only if it passes.
func (p *Runner) RunWhole(ctx context.Context, stdin, stdout *os.File) error {
	if p.Checker == nil {
		return p.RunOnce(ctx, stdin, stdout, nil)
	}
	var output limitedBuffer
	err := p.RunOnce(ctx, stdin, &output, nil)
	if output.overflowed {
		return &stream.ConfigError{Err: fmt.Errorf("%s printed more than %d bytes, which accept cannot check: use a jq step downstream instead",
			p.Name, proc.MaxBufferedResponseBytes)}
	}
	if err != nil {
		return err
	}
	if err := p.Checker.CheckAll(ctx, output.text); err != nil {
		return err
	}
	_, err = stdout.Write(output.text)
	return err
}

// limitedBuffer is an io.Writer that collects up to proc.MaxBufferedResponseBytes.
type limitedBuffer struct {
	text       []byte
	overflowed bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if b.overflowed = len(b.text)+len(p) > proc.MaxBufferedResponseBytes; b.overflowed {
		return 0, bytes.ErrTooLarge
	}
	b.text = append(b.text, p...)
	return len(p), nil
}
