package meter

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/failure/health"
)

const (
	// HealthReportInterval is the minimum time between two health reports on a link while nothing is wrong.
	HealthReportInterval = 100 * time.Millisecond
	// maxHealthReasonBytes limits the length of the error text in a report.
	maxHealthReasonBytes = 200
	// hungWriteThreshold is how long a write must take before it is reported as hung.
	hungWriteThreshold = time.Second
	// slowestWriteTTL is how long the slowest write is remembered while faster ones follow.
	slowestWriteTTL = 10 * time.Second
)

// WriteTimer watches the calls of a sink on this node, and has two jobs. It measures the calls, including their retries,
// for the node's health stats, from which senders detect a node whose writes hang. It also holds the context of the calls,
// so that a hanging one can be canceled. It is safe for concurrent use.
type WriteTimer struct {
	// CopiesFiles is set while the sink has references to files of any size, so that a long call need not be hanging.
	CopiesFiles atomic.Bool

	mu          sync.Mutex
	startedAt   time.Time     // zero while no call is running
	retryErr    error         // why the current call is being retried, or nil
	storedCount uint64        // calls that have made records durable
	slowest     time.Duration // the longest duration of a recent call that stored records
	slowestAt   time.Time     // when that call ended

	// Ctx is the context for the calls of Sink.Write, unless the sink buffers its records. It is derived from parentCtx, and
	// Abandon cancels it. Only the goroutine in sinkhandler.Handler.Handle sets it, and that goroutine may therefore read it without
	// mu.
	parentCtx, Ctx context.Context
	cancel         context.CancelCauseFunc
}

func (w *WriteTimer) Start() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startedAt = time.Now()
}

func (w *WriteTimer) RecordRetry(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.retryErr = err
}

// Finish records the end of a call. stored reports whether the call has made records durable.
func (w *WriteTimer) Finish(stored bool) {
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

// FillStats adds the write statistics to the node's health stats, and reports whether a call is running.
func (w *WriteTimer) FillStats(stats *health.Vitals) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	stats.Stored = w.storedCount
	stats.Slowest = w.slowest
	if w.startedAt.IsZero() {
		return false
	}
	if elapsed := time.Since(w.startedAt); elapsed >= hungWriteThreshold && (!w.CopiesFiles.Load() || w.retryErr != nil) {
		stats.Hung = elapsed.Truncate(HealthReportInterval) // how long the current call has been running
	}
	if stats.Hung > 0 && w.retryErr != nil {
		stats.Reason = ShortErrorText(w.retryErr)
		// Unless the sink has marked the error as local to this node, the destination may be at fault. Refused reports that.
		stats.Refused = !health.IsLocal(w.retryErr)
	}
	return true
}

// PrepareContext ensures that w.Ctx is usable for the Writes of the next batch. The context outlives those Writes,
// because a sink may have tied a connection to it.
func (w *WriteTimer) PrepareContext(parent context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if parent != w.parentCtx || w.Ctx.Err() != nil {
		w.parentCtx = parent
		w.Ctx, w.cancel = context.WithCancelCause(parent)
	}
}

// Abandon cancels the running Write, and any further ones of its batch. It is called when another node has been given the
// batch's records, because a late success here could overwrite newer data.
func (w *WriteTimer) Abandon() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cancel != nil && !w.startedAt.IsZero() {
		w.cancel(health.ErrAbandoned)
	}
}

// ShortErrorText formats an error as one short line. It truncates the middle, because the end of a program's output is
// the most informative part.
func ShortErrorText(err error) string {
	text := strings.Join(strings.Fields(err.Error()), " ")
	if len(text) > maxHealthReasonBytes {
		text = text[:maxHealthReasonBytes/4] + "..." + text[len(text)-maxHealthReasonBytes*3/4:]
	}
	return strings.ToValidUTF8(text, "")
}

// HealthCheckInterval is how often an edge reevaluates its nodes while one of them is suspect.
const HealthCheckInterval = 100 * time.Millisecond
