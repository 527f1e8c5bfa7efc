package stream

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A role's deadline limits the time without progress, and not the duration of a call: a handler may take as long as it
// needs while it keeps making progress. When a handler misses its deadline, its context is cancelled and its records
// fail, whether or not the handler returns. The stuck handler keeps its goroutine and the memory of its batch until it
// does return. Neither the role nor its shutdown waits for that.

// maxDeadlineCheckInterval bounds the delay with which a missed deadline is detected.
const maxDeadlineCheckInterval = time.Second

// errCallAbandoned is the result of a call that has missed its deadline, and whose records have therefore been settled.
var errCallAbandoned = errors.New("the call was abandoned")

// withDeadline wraps next in a watchdog. If a call misses the deadline, abandon runs in another goroutine, and must fail
// its records.
func withDeadline(deadline time.Duration, abandon func(context.Context, *Batch, error), next callFunc) callFunc {
	// Check the progress eight times per deadline. The added nanosecond keeps the interval above 0.
	interval := min(deadline/8+1, maxDeadlineCheckInterval)
	return func(ctx context.Context, b *Batch) error {
		callCtx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		w, abandoned := &watchdog{batch: b, deadline: deadline, interval: interval}, make(chan struct{})
		b.mu.Lock()
		w.lastProgress, _ = b.snapshotProgress()
		w.timer = time.AfterFunc(interval, func() {
			if w.checkProgress() {
				reason := fmt.Errorf("no progress for %v", deadline)
				cancel(reason)
				abandon(ctx, b, reason)
				close(abandoned)
			}
		})
		b.mu.Unlock()
		err := next(callCtx, b)
		if w.stop() {
			<-abandoned
			return errCallAbandoned
		}
		return err
	}
}

// progressSnapshot summarizes what a handler has done with a batch so far. Snapshots are only compared for equality.
type progressSnapshot struct {
	progressCalls  uint64 // calls of Batch.Progress, with which a handler signals that it is still working
	outputs, nacks int
	unackedOutputs int32 // an ack from downstream changes this, and so also counts as progress
}

// snapshotProgress returns the current progress of the batch. blocked reports that an output is waiting for credit,
// which must not count against the handler. The caller must hold b.mu.
func (b *Batch) snapshotProgress() (p progressSnapshot, blocked bool) {
	p.progressCalls = b.progressCalls.Load()
	for i, e := range b.emitters[:len(b.Records)] {
		p.outputs += e.ordinal + e.stderrCount + len(e.unrouted) // regular outputs, stderr lines, and outputs for ports without an edge
		if e.nackErr != nil {
			p.nacks++
		}
		p.unackedOutputs += b.trackers[i].Outstanding()
	}
	return p, b.activeSends > 0
}

// watchdog enforces the deadline for one call of a handler, by periodically checking the call's progress.
// Protected by Batch.mu.
type watchdog struct {
	batch              *Batch
	deadline, interval time.Duration
	timer              *time.Timer

	lastProgress progressSnapshot
	// timeWithoutProgress grows by exactly one interval with each check, and not by the elapsed time. A check that is late
	// because the entire process was suspended thus does not count against the handler.
	timeWithoutProgress time.Duration
	returned            bool // the handler has returned
}

// checkProgress compares the call's progress with the last snapshot. It reports whether the deadline has passed, and
// otherwise schedules the next check.
func (w *watchdog) checkProgress() (expired bool) {
	w.batch.mu.Lock()
	defer w.batch.mu.Unlock()
	if w.returned {
		return false
	}
	w.timeWithoutProgress += w.interval
	if p, blocked := w.batch.snapshotProgress(); blocked || p != w.lastProgress {
		w.lastProgress, w.timeWithoutProgress = p, 0
	}
	if w.timeWithoutProgress >= w.deadline {
		return true
	}
	w.timer.Reset(w.interval)
	return false
}

// stop ends the checks when the handler has returned, and reports whether the deadline had passed.
func (w *watchdog) stop() (expired bool) {
	w.batch.mu.Lock()
	defer w.batch.mu.Unlock()
	w.returned = true
	w.timer.Stop()
	return w.timeWithoutProgress >= w.deadline
}
