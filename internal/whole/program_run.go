package whole

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/base/wait"
	"weir/internal/connector/file/diskio"
	"weir/internal/failure/exitcode"
	"weir/stream"
)

const (
	// minRerunDelay and maxRerunDelay bound the exponential backoff between runs of a program that has failed.
	minRerunDelay = 100 * time.Millisecond
	maxRerunDelay = 30 * time.Second
)

// runWithRetries runs the program of a whole-input role until it succeeds. The role collects its lines in a series of
// inputs that are numbered from 0, and runs the program once for each. n is the number of the input to process, and the
// program's output is stored as the result with the same number.
//
// runWithRetries gives up after Config.Attempts failures, or on an error that a retry cannot fix. A transient error
// (stream.Retry) does not count as a failure.
func (r *wholeRole) runWithRetries(ctx context.Context, n int) error {
	defer r.setProgramStatus(false, nil)
	minBackoff, failures := (wait.Backoff{Min: minRerunDelay, Max: maxRerunDelay}), 0
	for {
		r.setProgramStatus(true, nil)
		err := r.runOnce(ctx, n)
		if err == nil || ctx.Err() != nil {
			return err
		}
		r.setProgramStatus(false, err)
		delay, isTransient := stream.RetryAfter(err)
		if !isTransient {
			failures++
			delay = r.cfg.Backoff.Pause(failures) // the delay that the user has configured
		}
		if _, isConfigErr := errors.AsType[*stream.ConfigError](err); isConfigErr {
			return err
		}
		// Config.Print is a Go function that takes the place of an external program, and "prints" the result. If that function
		// has rejected the data, it would do so again.
		if r.cfg.Print != nil && stream.ExitCode(err) == exitcode.Data {
			return err
		}
		if failures == r.cfg.Attempts {
			return fmt.Errorf("its program failed %d times: %w", failures, err)
		}
		delay = max(delay, minBackoff.Next())
		r.cfg.Log.Warn("a program with mode: whole has failed: running it again", "after", delay, "err", err)
		if err := wait.Sleep(ctx, delay); err != nil {
			return err
		}
	}
}

// setProgramStatus records for the role's status whether the program is running, and the error that is being retried, if
// any. io.EOF only means that the role has no further input, and is not shown.
func (r *wholeRole) setProgramStatus(running bool, err error) {
	r.reportIfDiskFull(err)
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	r.programRunning, r.retryReason = running, ""
	if err != nil && !errors.Is(err, io.EOF) {
		r.retryReason = err.Error()
	}
}

// setStallReason records for the role's status that the program is blocked, because a write of its output has failed with
// err and is being retried. A nil error clears the reason.
func (r *wholeRole) setStallReason(err error) {
	r.reportIfDiskFull(err)
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	if r.retryReason = ""; err != nil {
		r.retryReason = err.Error()
	}
}

// runOnce makes one attempt: it runs the program over input n, and commits the result. If the program was started
// eagerly, while the input was still being written, runOnce completes that run.
func (r *wholeRole) runOnce(ctx context.Context, n int) (err error) {
	r.mu.Lock()
	p := r.eagerRun
	r.eagerRun = nil
	r.mu.Unlock()
	if p == nil {
		if p, err = r.startProgram(ctx, n); err != nil {
			return err
		}
	}
	defer context.AfterFunc(ctx, p.kill)()
	defer p.result.discard()
	if err := p.finish(); err != nil {
		return err
	}
	// The role reads the result back like a tap, and positions in the result are valid only if it is always split into
	// records in the same way. Those framing settings are therefore saved in the same struct as the result's checksum.
	p.result.sum.Block = r.cfg.Tap.Block
	p.result.sum.RecordMax = int64(r.cfg.Tap.RecordMax)
	return r.backend.commitResult(ctx, n, p.result)
}

// programRun is one execution of the role's program.
type programRun struct {
	earlierInputs int            // how many earlier inputs are fed before this one; 0 unless each result must cover all input so far
	input         inputReader    // positioned after the data that has been fed so far
	stdin         io.WriteCloser // a pipe rather than the input file, because sort takes twice as long on a file
	result        *resultWriter
	kill          context.CancelFunc
	exited        chan error // receives the program's error
}

// startProgram starts the program for input n. The caller must call finish, and then discard on the run's result.
func (r *wholeRole) startProgram(ctx context.Context, n int) (*programRun, error) {
	input, err := r.backend.openInput(n)
	if err != nil {
		return nil, err
	}
	file, err := r.createFile(r.resultPath(n) + ".new")
	if err != nil {
		_ = input.Close()                                          // The input was never read.
		return nil, diskio.ClassifyDiskError(r.resultPath(n), err) // The error is retryable if the disk is full, and otherwise fatal.
	}
	stdinReader, stdinWriter, err := r.newStdinPipe()
	if err != nil {
		return nil, stream.Retry(0, errors.Join(err, input.Close(), file.Close()))
	}
	// exited is buffered, since finish may be called long after the program has exited.
	p := &programRun{earlierInputs: r.earlierInputCount(n), input: input, stdin: stdinWriter, exited: make(chan error, 1)}
	p.result = &resultWriter{role: r, path: r.resultPath(n), file: file}
	ctx, p.kill = context.WithCancel(ctx)
	go func() { // This goroutine ends with the program, and finish waits for it.
		err := p.result.runProgram(ctx, stdinReader)
		_ = stdinReader.Close() // Further writes to the pipe fail.
		p.exited <- err
	}()
	return p, nil
}

// newStdinPipe returns a pipe to the program. A Go function gets one in memory, since a simulation cannot schedule a
// goroutine that waits for the kernel. An external program gets two *os.File.
func (r *wholeRole) newStdinPipe() (io.ReadCloser, io.WriteCloser, error) {
	if r.cfg.Print != nil {
		reader, writer := io.Pipe()
		return reader, writer, nil
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	pipes.Grow(writer) // Enlarge the pipe's kernel buffer, for throughput.
	return reader, writer, nil
}

// feed copies the input that has been written since the last call to the program's stdin.
func (p *programRun) feed() error {
	_, err := io.Copy(p.stdin, p.input)
	if errors.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrClosedPipe) {
		return nil // The program does not want more input.
	}
	return err
}

// finish feeds the rest of the input to the program, and waits until the program has exited.
func (p *programRun) finish() error {
	defer p.kill()
	err := p.feedAll()
	if err != nil {
		p.kill() // The program must not mistake partial input for the complete input.
	}
	_, _ = p.input.Close(), p.stdin.Close() // Neither has anything to flush.
	return cmp.Or(err, <-p.exited)
}

// feedAll feeds the earlier inputs and then the rest of the run's own input, and verifies each of them.
func (p *programRun) feedAll() error {
	for n := range p.earlierInputs {
		input, err := p.result.role.backend.openInput(n)
		if err != nil {
			return err
		}
		err = (&programRun{input: input, stdin: p.stdin}).feedAll()
		_ = input.Close() // The input was only read.
		if err != nil {
			return err
		}
	}
	if err := p.feed(); err != nil {
		return err
	}
	return p.input.verify()
}
