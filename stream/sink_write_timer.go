package stream

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/failure/health"
)

const (
	// hungWriteThreshold is how long a write must take before it is reported as hung.
	hungWriteThreshold = time.Second
	// slowestWriteTTL is how long the slowest write is remembered while faster ones follow.
	slowestWriteTTL = 10 * time.Second
)

// writeTimer watches the calls of a sink on this node, and has two jobs. It measures the calls, including their retries,
// for the node's health stats, from which senders detect a node whose writes hang. It also holds the context of the calls,
// so that a hanging one can be canceled. It is safe for concurrent use.
type writeTimer struct {
	// copiesFiles is set while the sink has references to files of any size, so that a long call need not be hanging.
	copiesFiles atomic.Bool

	mu          sync.Mutex
	startedAt   time.Time     // zero while no call is running
	retryErr    error         // why the current call is being retried, or nil
	storedCount uint64        // calls that have made records durable
	slowest     time.Duration // the longest duration of a recent call that stored records
	slowestAt   time.Time     // when that call ended

	// ctx is the context for the calls of Sink.Write, unless the sink buffers its records. It is derived from parentCtx, and
	// abandon cancels it. Only the goroutine in SinkHandler.Handle sets it, and that goroutine may therefore read it without
	// mu.
	parentCtx, ctx context.Context
	cancel         context.CancelCauseFunc
}

func (w *writeTimer) start() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startedAt = time.Now()
}

func (w *writeTimer) recordRetry(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.retryErr = err
}

// finish records the end of a call. stored reports whether the call has made records durable.
func (w *writeTimer) finish(stored bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	// A faster call replaces the slowest one only if that has expired. It expires after slowestWriteTTL, or after its own
	// duration if that is longer.
	if took := now.Sub(w.startedAt); stored && (took > w.slowest || w.startedAt.Sub(w.slowestAt) > max(slowestWriteTTL, w.slowest)) {
		w.slowest = took
		w.slowestAt = now
	}
	if stored {
		w.storedCount++
	}
	w.startedAt = time.Time{}
	w.retryErr = nil
}

// fillStats adds the write statistics to the node's health stats, and reports whether a call is running.
func (w *writeTimer) fillStats(stats *health.Vitals) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	stats.Stored = w.storedCount
	stats.Slowest = w.slowest
	if w.startedAt.IsZero() {
		return false
	}
	if elapsed := time.Since(w.startedAt); elapsed >= hungWriteThreshold && (!w.copiesFiles.Load() || w.retryErr != nil) {
		stats.Hung = elapsed.Truncate(healthReportInterval) // how long the current call has been running
	}
	if stats.Hung > 0 && w.retryErr != nil {
		stats.Reason = shortErrorText(w.retryErr)
		// Unless the sink has marked the error as local to this node, the destination may be at fault. Refused reports that.
		stats.Refused = !health.IsLocal(w.retryErr)
	}
	return true
}

// prepareContext ensures that w.ctx is usable for the Writes of the next batch. The context outlives those Writes,
// because a sink may have tied a connection to it.
func (w *writeTimer) prepareContext(parent context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if parent != w.parentCtx || w.ctx.Err() != nil {
		w.parentCtx = parent
		w.ctx, w.cancel = context.WithCancelCause(parent)
	}
}

// abandon cancels the running Write, and any further ones of its batch. It is called when another node has been given the
// batch's records, because a late success here could overwrite newer data.
func (w *writeTimer) abandon() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cancel != nil && !w.startedAt.IsZero() {
		w.cancel(health.ErrAbandoned)
	}
}
