package handlercall

import "time"

// A role's deadline limits the time without progress, and not the duration of a call: a handler may take as long as it
// needs while it keeps making progress. When a handler misses its deadline, its context is cancelled and its records
// fail, whether or not the handler returns. The stuck handler keeps its goroutine and the memory of its batch until it
// does return. Neither the role nor its shutdown waits for that.

// maxDeadlineCheckInterval bounds the delay with which a missed deadline is detected.
const maxDeadlineCheckInterval = time.Second

// StartWatchdog watches the call that is about to start. If it makes no progress for deadline, onMissed runs in another goroutine.
func (b *Batch) StartWatchdog(deadline time.Duration, onMissed func()) *Watchdog {
	// Check the progress eight times per deadline. The added nanosecond keeps the interval above 0.
	w := &Watchdog{batch: b, deadline: deadline, interval: min(deadline/8+1, maxDeadlineCheckInterval)}
	b.mu.Lock()
	defer b.mu.Unlock()
	w.lastProgress, _ = b.snapshotProgress()
	w.timer = time.AfterFunc(w.interval, func() {
		if w.checkProgress() {
			onMissed()
		}
	})
	return w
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
		p.unackedOutputs += b.Trackers[i].Outstanding()
	}
	return p, b.activeSends > 0
}

// Watchdog enforces the deadline for one call of a handler, by periodically checking the call's progress.
// Protected by Batch.mu.
type Watchdog struct {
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
func (w *Watchdog) checkProgress() (expired bool) {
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

// Stop ends the checks when the handler has returned, and reports whether the deadline had passed.
func (w *Watchdog) Stop() (expired bool) {
	w.batch.mu.Lock()
	defer w.batch.mu.Unlock()
	w.returned = true
	w.timer.Stop()
	return w.timeWithoutProgress >= w.deadline
}
