package worker

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"time"

	"weir/internal/base/wait"
	"weir/internal/ship/largefile"
	"weir/node/pipes"
	"weir/stream"
)

// DeadlineEach is the default for how long a program in mode each, which runs one process per record, may go without
// reading or printing a byte. It is generous, because it is meant to kill programs that hang, not those that are slow.
const DeadlineEach = 10 * time.Minute

// ticksPerDeadline is how many times progress is checked within one deadline. A hung program is killed at most an
// eighth of the deadline late.
const ticksPerDeadline = 8

// handle implements mode each: it starts a process for one record, feeds it the body, and emits what it prints. If a
// block of several lines fails permanently, it is bisected so that only the bad lines become dead letters.
func (p *program) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if err := wait.Acquire(ctx, p.processSlots); err != nil {
		return err
	}
	releaseSlot := func() { <-p.processSlots } // called before Emit, which may block, so that another process can run
	// stream.Sleep fails, even for a zero duration, if the role has halted. That may have happened during the wait above.
	if err := stream.Sleep(ctx, 0); err != nil {
		releaseSlot()
		return err
	}
	out := p.stdoutBuffers.Get().(*stdoutBuffer)
	defer p.recycle(out)
	stderr := stderrLines{limit: p.maxPrintedBytes(&r)}
	err := p.runProcess(ctx, &r, r.Body, p.deadline, out, &stderr)
	if lines := bytes.Count(r.Body, newline) + 1; lines > 1 && !r.IsIndivisible() && p.isPermanentFailure(ctx, err, r.Attempt) {
		b := bisector{prog: p, record: &r, em: em, stdout: out, stderr: &stderr}
		err = b.run(ctx, err, lines, releaseSlot)
	} else {
		releaseSlot()
		switch {
		case err != nil && len(stderr.text) > 0:
			err = stderrError{err, stderr.text}
		case err != nil:
		case r.IsFile(): // even an empty file is emitted
			err = em.Emit(ctx, stream.Out{Body: out.buf, Key: r.Key, Header: r.Header})
		default:
			err = p.emitLines(ctx, out.buf, &r, em)
		}
	}
	if err != nil {
		return err
	}
	return p.emitStderr(ctx, &stderr, &r, em)
}

// recycle returns a buffer to the pool, unless it has grown too large.
func (p *program) recycle(out *stdoutBuffer) {
	if out.resetForReuse(p.maxBlockBytes) {
		p.stdoutBuffers.Put(out)
	}
}

// stderrError is a failure together with the program's stderr lines. If the failed record is a chunk of a larger block,
// package stream sends the lines to port err, as it would for the entire block.
type stderrError struct {
	error
	lines []byte
}

func (e stderrError) Unwrap() error       { return e.error }
func (e stderrError) StderrLines() []byte { return e.lines }

// runInSlot runs one process to completion on body, which is r's body or a slice of it. It leaves the process's output
// in out, and its stderr lines in stderr. slot is the value of WEIR_SLOT.
func (p *program) runInSlot(ctx context.Context, slot int, r *stream.Record, body []byte, deadline time.Duration, out *stdoutBuffer, stderr *stderrLines) error {
	ctx, kill := context.WithCancelCause(ctx)
	defer kill(nil)
	tail := p.stderrTails.Get().(*stderrTail)
	defer p.stderrTails.Put(tail)
	tail.prepare(p.stderrLog, stderr.add)
	tail.file = fileNameOf(r)

	// The enlargement of pipe buffers is limited across processes. The lease is the permission for this one.
	out.lease = pipes.Take()
	defer out.lease.Release()
	in := &stdinWriter{body: body, omitNewline: r.IsFile(), lease: out.lease}
	cmd := p.newProcess(ctx)
	cmd.Env = append(appendHeaderEnv(p.env, r.Header), "WEIR_ATTEMPT="+strconv.Itoa(r.Attempt))
	cmd.hasSlot, cmd.slot = true, slot
	cmd.killDescendants = belongsToJob(*r)
	// With a single attempt, a record must not be run on another node once work on it may have begun. For a file or a job,
	// the headers in the environment are enough for the program to begin, even if it never reads stdin.
	cmd.mayHaveStartedWork = p.attempts == 1 && (r.IsFile() || belongsToJob(*r))
	cmd.Stdin = in
	cmd.Stdout = out
	cmd.Stderr = tail
	out.prepare(p.maxPrintedBytes(r), cmd.tree.Kill)
	if err := out.files.attach(ctx, cmd, out); err != nil {
		return err
	}

	if err := p.startWithWatchedStdin(cmd); err != nil {
		return err
	}
	// Count each line, or the file, as one call in the role's statistics. A run on a slice of the body is part of a
	// bisection, so its calls count as repeats.
	p.calls.addCalls(r, callsForBody(r, body), len(body) < len(r.Body))
	if tail.file != "" {
		defer largefile.ScopeOf(ctx).MarkRunning(tail.file)()
	}
	var cpu *cpuProgress
	if p.hasDefaultDeadline && (r.IsFile() || out.files != nil) {
		cpu = newCPUProgress(cmd.tree.Usage)
	}
	stop := cmd.startWatchdog(deadline, func() int64 {
		return in.bytesConsumed() + out.bytesRead.Load() + tail.bytesRead.Load() + out.files.progress(cmd) + cpu.sample()
	}, kill)
	err := p.wait(ctx, cmd)
	stop()
	tail.flush()
	if p.exitedOK(cmd.ProcessState) || out.overflowed {
		p.markCarriedOut(r)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("run %s: %w", p.name, context.Cause(ctx))
	}
	if err := out.files.finish(cmd, tail); err != nil && out.readErr == nil {
		return err
	}
	if len(out.buf) > p.maxOutput && !p.allLinesFit(out.buf) {
		return p.outputLimitError()
	}
	if err = p.classifyExit(cmd.ProcessState, err, out, tail); err == nil {
		return p.checker.check(ctx, r, body, out.buf)
	}
	// If the process failed after it may have begun work, mark the error so that no other node runs the record again.
	return cmd.markIfStarted(err)
}

// startWatchdog calls onStall when the value of progress has not changed for timeout, at most an eighth of timeout
// late. onStall is never called after stop has returned.
func startWatchdog(timeout time.Duration, progress func() int64, onStall func()) (stop func()) {
	var timer *time.Timer
	lastProgress, idleTicks := int64(-1), 0 // -1 makes the first tick count as progress
	// lockToken is a mutex in the form of a channel: receiving its token locks it. stop takes the token and never returns
	// it, so a tick that finds no token exits instead of waiting.
	lockToken := make(chan struct{}, 1)
	interval := max(timeout/ticksPerDeadline, time.Millisecond)
	timer = time.AfterFunc(noTimeout, func() {
		if !wait.Poll(lockToken) {
			return
		}
		current := progress()
		if idleTicks++; current != lastProgress {
			lastProgress, idleTicks = current, 0
		}
		if idleTicks < ticksPerDeadline {
			timer.Reset(interval)
		} else {
			onStall()
		}
		lockToken <- struct{}{}
	})
	lockToken <- struct{}{}
	timer.Reset(interval)
	return func() { <-lockToken; timer.Stop() }
}
