// Package each runs programs that read their input to its end and then exit: those of mode each, sinks, taps and
// whole-input roles.
//
// In mode each, a record's body and a final newline are the program's standard input. What the program prints, minus one
// final newline, is the output record. Printing nothing emits nothing, and exit code 0 acks. Any filter that treats each
// line independently is therefore a worker, and a large input needs few processes.
//
//	Record ──stdin──> program ──stdout──> Emit
//	                     └──────stderr──> log, and the last of it in the error
//
// The goroutines of os/exec have finished when a call returns. All descendants of a program are killed when its run fails or
// is cancelled, when it ran for a job, and at the latest when the node's process exits.
package each

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/base/wait"
	"weir/internal/ship/largefile"
	"weir/internal/worker/callee"
	"weir/internal/worker/calls"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/filerun"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// backlogPerProcess is for how many runs of each process large outputs may wait until a downstream role reads them.
const backlogPerProcess = 2

// headerJob is the header that names the job to which a record belongs. It duplicates jobs.HeaderJob.
const headerJob = "weir-job"

func belongsToJob(r stream.Record) bool { return r.Header[headerJob] != "" }

// Runner starts the processes of a role that has no pool. It is safe for concurrent use.
type Runner struct {
	*callee.Role
	files              *filerun.Files // nil if the role takes documents
	hasDefaultDeadline bool           // the role sets no deadline
	logsAllStderr      bool           // Config.LogAllStderr
	processSlots       chan struct{}  // semaphore with one slot for each concurrent process
	slotNumbers        slotNumbers    // the values of WEIR_SLOT that are in use
	// presumedBroken is set if no line succeeded when a failed block was last bisected to find its bad lines. The program
	// itself is then probably at fault, so the next bisection gives up early.
	presumedBroken atomic.Bool

	stdoutBuffers sync.Pool // of *stdoutBuffer
	stderrTails   sync.Pool // of *proc.Tail
}

// NewRunner returns the runner of a program.
func NewRunner(role *callee.Role, cfg workerconfig.Config) *Runner {
	p := &Runner{Role: role, hasDefaultDeadline: cfg.Deadline == 0, logsAllStderr: cfg.LogAllStderr, processSlots: make(chan struct{}, role.Procs)}
	if cfg.Document == nil {
		p.files = filerun.New(role, cfg)
	}
	p.stdoutBuffers.New = func() any { return new(stdoutBuffer) }
	p.stderrTails.New = func() any { return new(proc.Tail) }
	return p
}

// eachHandler is the handler of mode each.
type eachHandler struct {
	stream.Handler
	*Runner
}

// NewHandler returns the handler of mode each. docs may be nil.
func NewHandler(role *callee.Role, cfg workerconfig.Config, docs *docmerge.Splitter) stream.Handler {
	p := NewRunner(role, cfg)
	return &eachHandler{stream.Each(callee.WithTombstoneBypass(cfg.Tombstones, docs.WrapJournaled(p.HandleOne))), p}
}

// ConsumesFileRefs implements fileref.Consumer.
func (h *eachHandler) ConsumesFileRefs() bool { return h.files != nil }

// Hungry reports whether the handler is waiting for input: another process could start immediately.
func (p *Runner) Hungry() bool { return len(p.processSlots) < cap(p.processSlots) }

// HandleOne runs the program for one record, and emits its outputs once it has succeeded.
func (p *Runner) HandleOne(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if !p.files.AreNeeded(ctx, &r) {
		return p.handle(ctx, r, em)
	}
	run, err := p.files.Begin(ctx, &r, backlogPerProcess*p.Procs)
	if err != nil {
		return err
	}
	defer run.Close()
	out := p.stdoutBuffers.Get().(*stdoutBuffer)
	defer p.recycle(out)
	stderr := proc.StderrLines{Limit: p.maxPrintedBytes(&r)}
	if err := wait.Acquire(ctx, p.processSlots); err != nil {
		return err
	}
	err = stream.Sleep(ctx, 0) // fails if the role has halted
	if err == nil {
		out.files = run
		err = p.runProcess(ctx, &r, r.Body, p.Deadline, out, &stderr)
	}
	<-p.processSlots
	if err == nil {
		err = run.EmitOutputs(ctx, out.buf, em)
	}
	if err != nil {
		return err
	}
	return p.EmitStderr(ctx, &stderr, &r, em)
}

// handle implements mode each without files on disk: it starts a process for one record, feeds it the body, and emits what it prints. If a
// block of several lines fails permanently, it is bisected so that only the bad lines become dead letters.
func (p *Runner) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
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
	stderr := proc.StderrLines{Limit: p.maxPrintedBytes(&r)}
	err := p.runProcess(ctx, &r, r.Body, p.Deadline, out, &stderr)
	if lines := bytes.Count(r.Body, newline) + 1; lines > 1 && !r.IsIndivisible() && p.IsPermanentFailure(ctx, err, r.Attempt) {
		b := bisector{joiner: p.NewJoiner(&r, em), runner: p, record: &r, stdout: out, stderr: &stderr}
		err = b.run(ctx, err, lines, releaseSlot)
	} else {
		releaseSlot()
		switch {
		case err != nil && len(stderr.Text) > 0:
			err = stderrError{err, stderr.Text}
		case err != nil:
		case r.IsFile(): // even an empty file is emitted
			err = em.Emit(ctx, stream.Out{Body: out.buf, Key: r.Key, Header: r.Header})
		default:
			err = p.EmitLines(ctx, out.buf, nil, &r, em)
		}
	}
	if err != nil {
		return err
	}
	return p.EmitStderr(ctx, &stderr, &r, em)
}

// recycle returns a buffer to the pool, unless it has grown too large.
func (p *Runner) recycle(out *stdoutBuffer) {
	if out.resetForReuse(p.BlockMax()) {
		p.stdoutBuffers.Put(out)
	}
}

// stderrError is a failure together with the program's stderr lines. If the failed record is a chunk of a larger block,
// the data path sends the lines to port err, as it would for the entire block.
type stderrError struct {
	error
	lines []byte
}

func (e stderrError) Unwrap() error       { return e.error }
func (e stderrError) StderrLines() []byte { return e.lines }

// runInSlot runs one process to completion on body, which is r's body or a slice of it. It leaves the process's output
// in out, and its stderr lines in stderr. slot is the value of WEIR_SLOT.
func (p *Runner) runInSlot(ctx context.Context, slot int, r *stream.Record, body []byte, deadline time.Duration, out *stdoutBuffer, stderr *proc.StderrLines) error {
	ctx, kill := context.WithCancelCause(ctx)
	defer kill(nil)
	tail := p.stderrTails.Get().(*proc.Tail)
	defer p.stderrTails.Put(tail)
	tail.Prepare(p.StderrLog, stderr.Add)
	tail.File = filerun.NameOf(r)

	// The enlargement of pipe buffers is limited across processes. The lease is the permission for this one.
	out.lease = pipes.Take()
	defer out.lease.Release()
	in := &stdinWriter{body: body, omitNewline: r.IsFile(), lease: out.lease}
	cmd := p.NewProcess(ctx, slot)
	cmd.Env = append(appendHeaderEnv(p.Env, r.Header), "WEIR_ATTEMPT="+strconv.Itoa(r.Attempt))
	cmd.KillDescendants = belongsToJob(*r)
	// With a single attempt, a record must not be run on another node once work on it may have begun. For a file or a job,
	// the headers in the environment are enough for the program to begin, even if it never reads stdin.
	cmd.MayHaveStartedWork = p.Attempts == 1 && (r.IsFile() || belongsToJob(*r))
	cmd.Stdin = in
	cmd.Stdout = out
	cmd.Stderr = tail
	out.prepare(p.maxPrintedBytes(r), cmd.Tree.Kill)
	if err := out.files.Attach(ctx, cmd, out.lease); err != nil {
		return err
	}
	if limit, spill := out.files.Spill(ctx); spill != nil {
		out.limit, out.spill = limit, spill
	}

	_, isFed := cmd.Stdin.(io.WriterTo)
	cmd.WatchesStdin = cmd.WatchesStdin || isFed && p.Attempts == 1
	if err := cmd.Start(); err != nil {
		return err
	}
	// Count each line, or the file, as one call in the role's statistics. A run on a slice of the body is part of a
	// bisection, so its calls count as repeats.
	p.Tracker.Add(r, calls.Needed(r, body), len(body) < len(r.Body))
	if tail.File != "" {
		defer largefile.ScopeOf(ctx).MarkRunning(tail.File)()
	}
	var cpu *filerun.CPUProgress
	if p.hasDefaultDeadline && (r.IsFile() || out.files != nil) {
		cpu = filerun.NewCPUProgress(cmd.Tree.Usage)
	}
	stop := cmd.StartWatchdog(deadline, func() int64 {
		return in.bytesConsumed() + out.bytesRead.Load() + tail.BytesRead.Load() + out.files.Progress(cmd) + cpu.Sample()
	}, kill)
	err := cmd.Wait(ctx)
	stop()
	tail.Flush()
	if p.ExitedOK(cmd.ProcessState) || out.overflowed {
		p.Tracker.MarkCarriedOut(r)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("run %s: %w", p.Name, context.Cause(ctx))
	}
	if err := out.files.Finish(cmd, tail); err != nil && out.readErr == nil {
		return err
	}
	if len(out.buf) > p.MaxOutput && !p.AllLinesFit(out.buf) {
		return p.OutputLimitError()
	}
	if err = p.classifyExit(cmd.ProcessState, err, out, tail); err == nil {
		return p.Checker.Check(ctx, r, body, out.buf)
	}
	// If the process failed after it may have begun work, mark the error so that no other node runs the record again.
	return cmd.MarkIfStarted(err)
}

// classifyExit translates the exit of a process that ran for one record into that record's result. nil acks the record,
// a stream.Poison makes it a dead letter immediately, and most other errors count as a failed attempt. waitErr is the
// result of exec.Cmd.Wait.
func (p *Runner) classifyExit(ps *os.ProcessState, waitErr error, out *stdoutBuffer, tail *proc.Tail) error {
	if out.overflowed {
		return p.OutputLimitError()
	}
	if !p.ExitedOK(ps) {
		err := p.FailureOf(ps, tail)
		if ps.ExitCode() == proc.ExitDataErr {
			err = stream.Poison(err)
		}
		return err
	}
	// weir had to close stdout before EOF, because a child of the program kept it open.
	if out.readErr != nil {
		return fmt.Errorf("%s: exited, but %v later something it started still held its standard output: send that one's "+
			"elsewhere", p.Name, p.GracePeriod)
	}
	return p.PipeError(waitErr)
}
