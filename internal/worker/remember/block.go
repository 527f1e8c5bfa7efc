package remember

// This file resolves the lines or documents of one record concurrently, for a role with remember.

import (
	"context"
	"iter"
	"slices"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/record/takeover"
	"weir/internal/worker/callee"
	"weir/stream"
)

// handleBlock resolves each line of a block. Lines that fail permanently go to port dead as dead letters. Any other
// failure fails the entire block.
func (h *Handler) handleBlock(ctx context.Context, r *stream.Record, em stream.Emitter) error {
	if h.Tracker.NonIdempotent {
		return stream.Poison(callee.ErrSeveralCalls)
	}
	lines := func(yield func(*lineRequest) bool) {
		if stream.Lines(r.Body) > uint64(cap(h.callSlots)) && !h.mustRunInOrder(r) {
			if wait.Acquire(ctx, h.largeBlockLock) != nil {
				return
			}
			defer func() { <-h.largeBlockLock }()
		}
		for text, number := r.Body, 1; text != nil; number++ {
			l := &lineRequest{record: *r, number: number}
			l.record.Body, text = callee.SplitAfterLines(text, 1)
			l.record.ID.Sum += uint64(number) // give each line its own ID, by which an endpoint distinguishes requests
			if l.blockLine = l.record.Body; h.document != nil && jsonl.IsBlank(l.blockLine) {
				continue
			}
			if h.keyDocument != nil {
				l.keyRequest, _ = h.keyDocument.RequestForLine(ctx, l.record) // After an error, the request itself is the key.
			}
			l.record.Body, l.Err = h.document.RequestForLine(ctx, l.record)
			if !yield(l) {
				return
			}
		}
	}
	joiner := h.NewJoiner(r, em)
	followsFailure := false
	err := h.resolveAll(ctx, lines, func(l *lineRequest) error {
		l.record.Body = l.blockLine
		h.document.MergeLine(ctx, h.Role, l.record, &l.Buffer)
		// The breaker learns of failed lines only here, so it must learn again of a call that has succeeded between them.
		if followsFailure = followsFailure || l.Err != nil; followsFailure && l.Err == nil && !l.calledAt.IsZero() {
			joiner.PassLines(ctx, l.record.Body)
			followsFailure = false
		}
		// cacheKeyFields.Key is set only in mode frame, where a line may have several outputs that are not joined.
		return joiner.AddLine(ctx, &l.record, l.number, &l.Buffer, h.cacheKeyFields.Key && h.document == nil)
	})
	if err == nil {
		err = joiner.Finish(ctx)
	}
	if err != nil {
		return err
	}
	return h.EmitStderr(ctx, joiner.Stderr, r, em)
}

// resolveAll resolves lines concurrently, and passes them to consume in order until it returns an error. If that error
// concerns only one line, the later lines are still resolved, so that the record's next attempt finds them in the
// cache.
func (h *Handler) resolveAll(ctx context.Context, lines iter.Seq[*lineRequest], consume func(*lineRequest) error) (err error) {
	takeover.Claim(ctx)               // No line may return the record, since the others may have had calls.
	var pending []chan []*lineRequest // each has capacity 1, so that its goroutine never blocks
	var group []*lineRequest          // lines that are not started yet
	unconsumed := 0
	startGroup := func() {
		started, done := group, make(chan []*lineRequest, 1)
		pending, group = append(pending, done), nil
		go func() {
			// A line that gives no request has failed already.
			if valid := slices.DeleteFunc(slices.Clone(started), func(l *lineRequest) bool { return l.Err != nil }); len(valid) > 0 {
				for _, l := range valid {
					h.beginLine(l)
				}
				h.resolveGroup(ctx, valid)
			}
			done <- started
		}()
	}
	consumeOldest := func() {
		for _, l := range <-pending[0] {
			if unconsumed--; err == nil {
				err = consume(l)
			}
		}
		pending = pending[1:]
	}
	for l := range lines {
		group = append(group, l)
		unconsumed++
		if len(group) >= cap(h.callSlots)/2 || !h.mayBeQuick() || !h.canJoinGroup(&l.record) { // Four groups are in flight.
			startGroup()
		}
		if unconsumed > 2*cap(h.callSlots) || h.mustRunInOrder(&l.record) {
			consumeOldest()
		}
		// An error concerns only one line if it has no exit code, or if it merely postpones that line to a later attempt.
		isLineError := stream.ExitCode(err) == 0 || stream.IsDeferred(err)
		if ctx.Err() != nil || err != nil && (!isLineError || h.mustRunInOrder(&l.record)) {
			group = nil
			break
		}
	}
	if len(group) > 0 {
		startGroup()
	}
	for len(pending) > 0 {
		consumeOldest()
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
