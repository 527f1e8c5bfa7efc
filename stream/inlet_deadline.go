package stream

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// A role's deadline limits the time without progress, and not the duration of a call: a handler may take as long as it
// needs while it keeps making progress. When a handler misses its deadline, its context is cancelled and its records
// fail, whether or not the handler returns. The stuck handler keeps its goroutine and the memory of its batch until it
// does return. Neither the role nor its shutdown waits for that.

// maxDeadlineCheckInterval bounds the delay with which a missed deadline is detected.
const maxDeadlineCheckInterval = time.Second

// progressSnapshot summarizes what a handler has done with a batch so far. Snapshots are only compared for equality.
type progressSnapshot struct {
	progressCalls  uint64 // calls of Batch.Progress, with which a handler signals that it is still working
	outputs, nacks int
	unackedOutputs int32 // an ack from downstream changes this, and so also counts as progress
}

// snapshotProgress returns the current progress of the batch. blocked reports that an output is waiting for credit,
// which must not count against the handler.
func (b *Batch) snapshotProgress() (p progressSnapshot, blocked bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p.progressCalls = b.progressCalls.Load()
	for i, e := range b.emitters[:len(b.Records)] {
		p.outputs += e.ordinal + e.stderrCount + len(e.unrouted) // regular outputs, stderr lines, and outputs for ports without an edge
		if e.nackErr != nil {
			p.nacks++
		}
		p.unackedOutputs += b.trackers[i].outstanding()
	}
	return p, b.activeSends > 0
}

// watchdog enforces the deadline for one call of a handler, by periodically checking the call's progress.
type watchdog struct {
	inlet    *Inlet
	batch    *Batch
	cancel   context.CancelCauseFunc // cancels the handler's context
	interval time.Duration
	timer    *time.Timer

	mu           sync.Mutex
	lastProgress progressSnapshot
	// timeWithoutProgress grows by exactly one interval with each check, and not by the elapsed time. A check that is late
	// because the entire process was suspended thus does not count against the handler.
	timeWithoutProgress time.Duration
	returned            bool // the handler has returned
	expired             bool // the handler has missed its deadline

	recordsFailed chan struct{} // closed after the records of an expired call have been failed
}

// checkProgress compares the call's progress with the last snapshot. It either schedules the next check, or abandons
// the call if the deadline has passed.
func (w *watchdog) checkProgress(ctx context.Context) {
	w.mu.Lock()
	if w.returned {
		w.mu.Unlock()
		return
	}
	w.timeWithoutProgress += w.interval
	if p, blocked := w.batch.snapshotProgress(); blocked || p != w.lastProgress {
		w.lastProgress, w.timeWithoutProgress = p, 0
	}
	expired := w.timeWithoutProgress >= w.inlet.cfg.Deadline
	if w.expired = expired; !expired {
		w.timer.Reset(w.interval)
	}
	w.mu.Unlock()
	if expired {
		w.cancel(fmt.Errorf("no progress for %v", w.inlet.cfg.Deadline))
		w.inlet.abandonCall(ctx, w.batch)
		close(w.recordsFailed)
	}
}

// abandonCall fails the batch of a handler that missed its deadline. An inlet runs a limited number of handler loops,
// which are goroutines that call the handler for one batch after another. The stuck goroutine stops counting as one, so
// that the inlet can start a replacement.
func (in *Inlet) abandonCall(ctx context.Context, b *Batch) {
	defer in.wg.Done() // on behalf of the stuck goroutine, so that Inlet.Run can return without waiting for it
	// Sometimes reports to the simulator that a rare branch was reached.
	in.cfg.Hooks.Sometimes("a handler misses its deadline")
	b.closeEmitters(fmt.Errorf("no progress for %v", in.cfg.Deadline))
	in.settleBatch(ctx, b) // nacks the records, or makes them dead letters
	in.mu.Lock()
	in.pool.loops--
	in.pool.stuck++
	in.releaseBatch(b)
	stuck := in.pool.stuck
	in.dispatchCond.Signal()
	in.mu.Unlock()
	if stuck >= in.pool.maxLoops() && ctx.Err() == nil {
		in.cfg.Log.Error("all handlers of the role are hung", "role", in.cfg.Role, "handlers", stuck)
	}
}

// finishAbandonedCall releases the resources of an abandoned call whose handler has finally returned. The goroutine
// exits afterward.
func (in *Inlet) finishAbandonedCall(b *Batch) {
	b.releaseBuffers()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pool.stuck--; in.pool.stuck == 0 {
		// Record buffers can be spilled to disk. If the inlet has closed, it has kept that disk space only because a stuck handler
		// might still read from it.
		in.heldBuffers.freeDisk()
	}
	in.dispatchCond.Signal()
}
