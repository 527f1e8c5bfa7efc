package step

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// checksPerDeadline is the minimum number of progress checks within the deadline, which is the time that a jq filter may
	// take for one line.
	checksPerDeadline = 8
	// maxCheckInterval bounds how long a non-terminating filter keeps running after the step's Handle method, which
	// processes a batch of lines, is cancelled.
	maxCheckInterval = 100 * time.Millisecond
)

// watchdog cancels a jq filter that takes too long on one line. It serves one worker, which here is a goroutine that runs
// a step. A timeout context per line would be too expensive, so all lines share one context, and each line costs only an
// atomic increment. A timer periodically checks whether the worker is still on the same line, and cancels the shared
// context if it has been for too long.
//
// A valid line must not fail just because the machine was paused. Two rules ensure that:
//
//  1. Time is counted in checks, and a check that fires late still counts as one interval.
//  2. A line gets two attempts. A cancellation of the first does not show that the line is slow: the shared context may
//     have been cancelled just as the previous line ended, or while the worker was waiting for credit. The first attempt
//     therefore has only a short timeout, deadline/checksPerDeadline. The second gets the full deadline, and only it can
//     fail the line.
type watchdog struct {
	deadline     time.Duration // how long a filter may take for one line
	linesStarted atomic.Uint64
	ctx          context.Context // passed to the filters; used only by the worker's goroutine
	parent       context.Context // parent of ctx; never cancelled

	// mu protects the fields below.
	mu               sync.Mutex
	timer            *time.Timer
	cancel           context.CancelFunc // cancels ctx
	handleCanceled   <-chan struct{}    // closed when the context of Handle is cancelled
	running          bool
	linesAtLastCheck uint64
	stalledFor       time.Duration // time since linesStarted last changed
	attemptTimeout   time.Duration // limit on stalledFor for the current attempt
}

func (d *watchdog) checkInterval() time.Duration {
	return min(max(d.deadline/checksPerDeadline, time.Millisecond), maxCheckInterval)
}

// start starts the timer for one call of the step's Handle method, whose context is ctx.
func (d *watchdog) start(ctx context.Context) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.handleCanceled, d.running = ctx.Done(), true
	if d.timer == nil {
		d.parent = context.WithoutCancel(ctx)
		d.ctx, d.cancel = context.WithCancel(d.parent)
		d.timer = time.AfterFunc(d.checkInterval(), d.check) // check never blocks
	} else {
		d.timer.Reset(d.checkInterval())
	}
	d.startAttempt(d.deadline / checksPerDeadline)
}

func (d *watchdog) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running = false
	d.timer.Stop()
}

// startLine records that the worker starts a line, and returns the context for processing it.
func (d *watchdog) startLine() context.Context {
	d.linesStarted.Add(1)
	return d.ctx
}

// hasFired reports whether the context of the last attempt has been cancelled.
func (d *watchdog) hasFired() bool { return d.ctx.Err() != nil }

// runSecondAttempt calls attempt with the full deadline, and then restores the short timeout for the following lines.
func (d *watchdog) runSecondAttempt(attempt func(context.Context) error) error {
	d.mu.Lock()
	d.startAttempt(d.deadline)
	d.mu.Unlock()
	err := attempt(d.startLine())
	if err != nil && d.hasFired() {
		err = fmt.Errorf("the filter did not finish within %v: raise deadline if it is only slow", d.deadline)
	}
	d.mu.Lock()
	d.startAttempt(d.deadline / checksPerDeadline)
	d.mu.Unlock()
	return err
}

// startAttempt replaces ctx if it has been cancelled, and sets the timeout for each of the following lines. d.mu must
// be held.
func (d *watchdog) startAttempt(timeout time.Duration) {
	if d.hasFired() {
		d.ctx, d.cancel = context.WithCancel(d.parent)
	}
	d.stalledFor, d.attemptTimeout = 0, timeout
}

// check is the timer callback. It cancels ctx if the current line has timed out or Handle has been cancelled.
func (d *watchdog) check() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.running {
		return
	}
	if d.stalledFor += d.checkInterval(); d.linesStarted.Load() != d.linesAtLastCheck {
		d.linesAtLastCheck, d.stalledFor = d.linesStarted.Load(), 0
	}
	select {
	case <-d.handleCanceled:
		d.cancel()
	default:
		if d.stalledFor > 0 && d.stalledFor >= d.attemptTimeout {
			d.cancel()
		}
	}
	d.timer.Reset(d.checkInterval())
}
