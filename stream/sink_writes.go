package stream

import (
	"context"
	"sync"
	"time"

	"weir/internal/health"
)

const (
	// hungMin is how long a write must last to be reported.
	hungMin = time.Second
	// slowestFor is how long a slow write is remembered while faster ones follow.
	slowestFor = 10 * time.Second
)

// writeClock times the calls of a sink, with their retries. It is safe for concurrent use.
type writeClock struct {
	mu        sync.Mutex
	began     time.Time // It is zero while no call runs.
	refusal   error     // The present call is retried for it.
	stored    uint64
	slowest   time.Duration
	slowestAt time.Time

	// A sink that does not buffer writes under ctx. Only Handle sets it, and so reads it without mu.
	parent, ctx context.Context
	cancel      context.CancelCauseFunc
}

func (w *writeClock) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began = time.Now()
}

func (w *writeClock) refused(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refusal = err
}

// end notes the end of a call, and whether it has made records durable.
func (w *writeClock) end(stored bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if took := now.Sub(w.began); stored && (took > w.slowest || w.began.Sub(w.slowestAt) > max(slowestFor, w.slowest)) {
		w.slowest = took
		w.slowestAt = now
	}
	if stored {
		w.stored++
	}
	w.began = time.Time{}
	w.refusal = nil
}

// describe adds what is known of the writes to v, and reports whether one runs.
func (w *writeClock) describe(v *health.Vitals) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	v.Stored = w.stored
	v.Slowest = w.slowest
	if w.began.IsZero() {
		return false
	}
	if lasted := time.Since(w.began); lasted >= hungMin {
		v.Hung = lasted.Truncate(vitalsEvery)
	}
	if v.Hung > 0 && w.refusal != nil {
		v.Reason = brief(w.refusal)
		v.Refused = !health.IsLocal(w.refusal)
	}
	return true
}

// nextBatch readies ctx for the Writes of a batch. It outlasts them, since a sink may have tied a connection to it.
func (w *writeClock) nextBatch(parent context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if parent != w.parent || w.ctx.Err() != nil {
		w.parent = parent
		w.ctx, w.cancel = context.WithCancelCause(parent)
	}
}

// abandon ends the Writes of the present batch. Another node has its records, so a late success could overwrite newer ones.
func (w *writeClock) abandon() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cancel != nil && !w.began.IsZero() {
		w.cancel(health.ErrAbandoned)
	}
}
