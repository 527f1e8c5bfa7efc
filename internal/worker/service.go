package worker

import (
	"context"
	"errors"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/stream"
)

// The handlers of this package implement breaker.Caller, so their roles have a circuit breaker.

// CalledService describes a program.
func (*program) CalledService() (breaker.Service, bool) { return breaker.Service{}, true }

// CalledService describes an endpoint.
func (h *httpHandler) CalledService() (breaker.Service, bool) {
	// With batches or a response cache, the client never gets a block.
	return breaker.Service{IsEndpoint: true, ProbesBlocks: h.cfg.Batch == nil && h.cfg.Remember == nil}, true
}

// CalledService describes the target of the batches.
func (h *batchingHandler) CalledService() (breaker.Service, bool) { return breaker.ServiceOf(h.target) }

// CalledService describes the program or the endpoint behind the response cache.
func (h *cachingHandler) CalledService() (breaker.Service, bool) {
	s, _ := breaker.ServiceOf(h.inner) // inner is nil in mode each.
	s.Caches = true
	return s, true
}

// checkAndReportCall sets l.err if the key accept rejects the response to a line's call, and tells the role's breaker of a
// success. It must precede the storing of the response, during which later calls may fail and open the breaker.
func (h *cachingHandler) checkAndReportCall(ctx context.Context, l *lineRequest) (succeeded bool) {
	if l.err == nil {
		l.err = h.responses.checkOutputs(ctx, &l.record, l.outs)
	}
	if succeeded = l.err == nil && !h.causesDeadLetter(l.outs); succeeded && !jsonl.IsBlank(l.record.Body) {
		guard, _ := breaker.GuardOf[stream.Record](ctx)
		guard.Succeeded(&l.record)
	}
	return succeeded
}

// checkSinkTimeout tells the role's breaker if a sink's program is unavailable. Such a write is retried in place, so the
// inlet never sees its failure. checkSinkTimeout returns writeErr, unless the run must stop.
func checkSinkTimeout(ctx context.Context, r *stream.Record, writeErr error) error {
	if _, isRetry := stream.RetryAfter(writeErr); !isRetry {
		return writeErr
	}
	guard, _ := breaker.GuardOf[stream.Record](ctx)
	if d := guard.CallFailed(r, writeErr); d.Action == breaker.Stop {
		return breaker.MarkDecided(errors.New(writeErr.Error()), d)
	}
	return writeErr
}
