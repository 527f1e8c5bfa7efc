package proc

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/pipes"
	"weir/internal/base/wait"
	"weir/stream"
)

// Conn is a long-running process, with the means for two goroutines to talk to it. The writer feeds its stdin, and the
// reader consumes its stdout. With a single goroutine both pipes could fill up, and we would wait for the program while it
// waits for us.
type Conn struct {
	*Process
	StartedAt time.Time
	Stderr    RecordStderr
	// Kill terminates the process, and makes its argument the exit reason. It does not block.
	Kill context.CancelCauseFunc

	killCtx    context.Context
	killReason error         // set when Run returns
	wakeWriter chan struct{} // capacity 1
	readerDone chan struct{}
	isWriting  atomic.Bool
	isClosing  atomic.Bool
	loadNanos  atomic.Int64 // 0 until the process is ready for input
	greeting   greeting

	exitMu       sync.Mutex
	exitDeadline *Deadline
	missedExit   bool
}

// NewConn returns an unstarted process, whose WEIR_SLOT is slot. The end of ctx does not kill it.
func (p *Program) NewConn(ctx context.Context, slot int) *Conn {
	c := &Conn{StartedAt: time.Now(), wakeWriter: make(chan struct{}, 1), readerDone: make(chan struct{}), greeting: newGreeting()}
	c.killCtx, c.Kill = context.WithCancelCause(context.WithoutCancel(ctx))
	c.Process = p.NewProcess(c.killCtx, slot)
	c.exitDeadline = NewDeadline(&c.exitMu, c.onMissedExitLocked)
	c.Stderr.prepare(p)
	return c
}

// Handlers are the parts of a protocol that Conn.Run calls.
type Handlers struct {
	Write func()                   // the writer; stdin is closed when it returns
	Read  func(*pipereader.Reader) // the reader
	// OnEnd is called when the reader has returned, and when the role stops. It must call ExpectExit or Kill.
	OnEnd func()
}

// Run starts the process, and returns when it has exited and both goroutines have returned. ctx is done when the role
// stops. The only error is that of a failed start; ExitReason has all others.
func (c *Conn) Run(ctx context.Context, h Handlers) error {
	defer c.Kill(nil)
	lease := pipes.Take() // The lease is the process's permission to enlarge its pipe buffers.
	defer lease.Release()
	c.Stdin = StdinFunc(func(w io.Writer) {
		lease.Grow(w, pipes.Size)
		c.isWriting.Store(true)
		defer c.isWriting.Store(false)
		h.Write()
	})
	c.Stdout = stdoutFunc(func(r io.Reader) {
		defer h.OnEnd()
		defer close(c.readerDone)
		lease.Grow(r, pipes.Size)
		stdout, err := pipereader.New(r.(pipereader.Pipe), TickOf(c.program.GracePeriod), c.graceExpiredFunc())
		if err != nil {
			c.Kill(stream.Retry(0, fmt.Errorf("read the output of %s: %w", c.program.Name, err)))
			return
		}
		defer stdout.Close()
		h.Read(stdout)
	})
	c.Cmd.Stderr, c.WatchesStdin = &c.Stderr.Tail, true
	finishPrints, err := c.openPrints()
	if err != nil {
		return err
	}
	defer finishPrints()
	if err := c.Start(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, h.OnEnd)
	_ = c.Wait(c.killCtx) // ExitReason produces a better error
	stop()
	c.Stderr.Flush()
	c.killReason = context.Cause(c.killCtx)
	c.exitMu.Lock()
	defer c.exitMu.Unlock()
	c.exitDeadline.Stop()
	return nil
}

// graceExpiredFunc returns a function that reports whether the process exited more than a grace period ago. If stdout
// is still open by then, a leftover descendant is holding it.
func (c *Conn) graceExpiredFunc() func() bool {
	var exitedAt time.Time
	return func() bool {
		if exitedAt.IsZero() && c.HasExited() {
			exitedAt = time.Now()
		}
		return !exitedAt.IsZero() && time.Since(exitedAt) >= c.program.GracePeriod
	}
}

// MarkReady records that the process has loaded, and is waiting for input.
func (c *Conn) MarkReady() { c.loadNanos.Store(max(int64(time.Since(c.StartedAt)), 1)) }

// LoadTime returns how long the process took to become ready, or 0 if it is not.
func (c *Conn) LoadTime() time.Duration { return time.Duration(c.loadNanos.Load()) }

// IsWriting reports whether the writer is running, so that the process may still get input.
func (c *Conn) IsWriting() bool { return c.isWriting.Load() }

// WakeWriter tells the writer that something has changed, such as a response that has arrived.
func (c *Conn) WakeWriter() { wait.Notify(c.wakeWriter) }

// WriterWakeups receives after WakeWriter or CloseInput. Only the writer may use it.
func (c *Conn) WriterWakeups() <-chan struct{} { return c.wakeWriter }

// ReaderDone is closed when the reader has returned.
func (c *Conn) ReaderDone() <-chan struct{} { return c.readerDone }

// CloseInput asks the writer to return, which closes stdin.
func (c *Conn) CloseInput() {
	c.isClosing.Store(true)
	c.WakeWriter()
}

// IsClosing reports whether CloseInput was called.
func (c *Conn) IsClosing() bool { return c.isClosing.Load() }

// WaitUntil blocks the writer until cond is true. It returns false if the process accepts no more input, or ctx is done.
func (c *Conn) WaitUntil(ctx context.Context, cond func() bool) bool {
	for !cond() && !c.IsClosing() {
		select {
		case <-c.wakeWriter:
		case <-c.readerDone:
			return false
		case <-ctx.Done():
			return false
		}
	}
	return !c.IsClosing()
}

// ExpectExit kills the process unless it exits within timeout. Only the first call has an effect.
func (c *Conn) ExpectExit(timeout time.Duration) {
	c.exitMu.Lock()
	defer c.exitMu.Unlock()
	if c.exitDeadline.Timeout() == 0 {
		c.exitDeadline.Reset(timeout)
	}
}

// ResetExitTimeout is like ExpectExit, but replaces an earlier timeout.
func (c *Conn) ResetExitTimeout(timeout time.Duration) {
	c.exitMu.Lock()
	defer c.exitMu.Unlock()
	c.exitDeadline.Reset(timeout)
}

// IsExiting reports whether the process has exited or is expected to. No deadline for a response applies then.
func (c *Conn) IsExiting() bool {
	c.exitMu.Lock()
	defer c.exitMu.Unlock()
	return c.exitDeadline.Timeout() > 0 || c.HasExited()
}

func (c *Conn) onMissedExitLocked() {
	if c.HasExited() { // A descendant holds the pipes until the grace period ends.
		return
	}
	c.missedExit = true
	if wait.Poll(c.readerDone) {
		c.Kill(fmt.Errorf("%s: closed its output, and was killed because it did not exit", c.program.Name))
	} else {
		c.Kill(fmt.Errorf("%s was still running %v after the end of its input, and was killed", c.program.Name, c.exitDeadline.Timeout()))
	}
}

// MissedExit reports whether the process was killed because it did not exit, and how much time it had.
func (c *Conn) MissedExit() (waited time.Duration, wasKilled bool) {
	c.exitMu.Lock()
	defer c.exitMu.Unlock()
	return c.exitDeadline.Timeout(), c.missedExit
}

// KillReason returns the argument of Kill, or nil if the process has exited by itself. It is valid after Run.
func (c *Conn) KillReason() error { return c.killReason }

// Failure describes the exit code or the signal with which the process has ended. It is valid after Run.
func (c *Conn) Failure() error { return c.program.FailureOf(c.ProcessState, &c.Stderr.Tail) }

// ExitReason explains why the process has exited. It returns nil if weir had closed stdin, and the process delivered all
// its responses. For a process that has exited by itself, it calls checkComplete to find out whether any is missing.
func (c *Conn) ExitReason(ctx context.Context, checkComplete func() error) error {
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", c.program.Name, context.Cause(ctx))
	case c.killReason != nil:
		return c.killReason
	}
	err, hasFailed := checkComplete(), !c.ProcessState.Success()
	switch {
	case c.IsClosing() && err == nil:
		return nil
	case c.IsClosing() && hasFailed:
		return fmt.Errorf("%w (%w)", err, c.Failure())
	case hasFailed:
		return c.Failure()
	case err != nil:
		return err
	}
	return fmt.Errorf("%s: exit 0", c.program.Name)
}
