package remember

// This file makes the call for a line that the cache lacks.

import (
	"context"
	"sync"
	"time"

	"weir/internal/worker/callee"
	"weir/internal/worker/calls"
	"weir/internal/worker/pool"
	"weir/stream"
)

// callAndCheck makes the call for a line, and fails if the key accept rejects the response.
func (h *Handler) callAndCheck(ctx context.Context, l *lineRequest) error {
	l.Err = h.callWithSlot(ctx, l)
	h.checkAndReportCall(ctx, l)
	return l.Err
}

// callWithSlot makes the call for a line, once a call slot is free and the rate limit allows it.
func (h *Handler) callWithSlot(ctx context.Context, l *lineRequest) error {
	l.calledAt = time.Now()
	if h.coalescer.canCoalesce(&l.record) {
		// settled is false if the shared call gave no final result, and the line must be retried alone.
		settled, err := h.callCoalesced(ctx, l)
		hadCall := l.Err != pool.ErrTaskSplit
		if settled && hadCall {
			return err
		}
		if l.Buffer = h.NewBuffer(); hadCall {
			l.record.Calls.Discard() // count the calls of the failed attempt as repeated
			h.Tracker.WarnOfRerun(ctx)
		}
	}
	if err := callee.AcquireOrReturn(ctx, l.permit(ctx), h.callSlots); err != nil {
		return err
	}
	l.releaseSlot = sync.OnceFunc(func() { <-h.callSlots })
	if err := l.awaitCallAllowed(ctx); err != nil {
		return err
	}
	startedAt := time.Now()
	err := h.call(l.groupPermit.ForRecords(ctx), l.record, l)
	h.finishCall(startedAt, 1, l.releaseSlot)
	return err
}

// finishCall is called when a call has returned. It limits how long the call's slots wait for the store.
func (h *Handler) finishCall(startedAt time.Time, linesPerSlot int, releaseSlots func()) {
	took := time.Since(startedAt)
	h.recordCallTime(took / time.Duration(linesPerSlot))
	time.AfterFunc(took/storeWaitDivisor, releaseSlots)
}

// awaitCallAllowed blocks until a line that holds a slot may be sent: the rate limit allows it, and the cache is
// reachable to store the response. It fails if the role has halted, or if its breaker has opened in the meantime.
func (l *lineRequest) awaitCallAllowed(ctx context.Context) error {
	if l.version == nil {
		return nil
	}
	if err := stream.Pace(ctx, 1); err != nil { // wait for the role's rate limit
		return err
	}
	if err := calls.Admit(ctx, &l.record, calls.ErrOthersFailing); err != nil {
		return err
	}
	return l.version.AwaitCache(ctx)
}
