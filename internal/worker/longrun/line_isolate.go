package longrun

import (
	"bytes"
	"context"
	"slices"

	"weir/internal/record/brokermsg"
	"weir/internal/worker/callee"
	"weir/internal/worker/pool"
	"weir/stream"
)

// Handle implements stream.Handler for mode line. It returns when every record has a response or was nacked.
func (h *LineHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	// This forwards broker messages without a value (tombstones) directly, and passes the other records to handle.
	return h.handleWithTombstones(ctx, b.Records, b)
}

// handle sends records to the long-running program. In mode line the program must respond to each line with one line,
// so a single bad line fails its entire block. A block that arrives alone, and is being retried or has only one
// attempt, therefore goes to handleLineByLine, which can isolate the bad lines.
func (h *LineHandler) handle(ctx context.Context, records []stream.Record, b pool.Results) error {
	if h.Tracker.NonIdempotent {
		return h.handleSingleLines(ctx, records, b)
	}
	r := &records[0]
	if len(records) > 1 || r.Attempt == 1 && h.Attempts > 1 || bytes.IndexByte(r.Body, '\n') < 0 {
		return h.Handler.HandleRecords(ctx, records, b)
	}
	if err := h.handleLineByLine(ctx, r, b.To(0)); err != nil {
		b.Nack(0, err)
	}
	return nil
}

// handleSingleLines is handle for a role that is not idempotent. Records with several lines become dead letters unsent.
func (h *LineHandler) handleSingleLines(ctx context.Context, records []stream.Record, b pool.Results) error {
	singles := &pool.Subset{Parent: b}
	for i, r := range records {
		if bytes.Contains(r.Body, newline) {
			b.Nack(i, stream.Poison(callee.ErrSeveralCalls))
		} else {
			singles.Add(records, i)
		}
	}
	if len(singles.Records) == 0 {
		return nil
	}
	return h.Handler.HandleRecords(ctx, singles.Records, singles)
}

// handleLineByLine first tries the entire block. If that fails permanently, it sends the lines to the program one at a
// time, emits the responses to the good ones, and sends the bad ones to port dead as dead letters.
func (h *LineHandler) handleLineByLine(ctx context.Context, r *stream.Record, em stream.Emitter) error {
	// A responseCollector runs records through the program, and buffers its responses and its stderr instead of emitting them.
	block := responseCollector{StderrCollector: h.NewStderrCollector()}
	if err := block.collect(ctx, h.Handler, *r); !h.IsPermanentFailure(ctx, err, r.Attempt) {
		if err == nil {
			err = h.Protocol.EmitResponses(ctx, block.text, r, em)
		}
		if err != nil {
			return err
		}
		return h.EmitStderr(ctx, &block.Stderr, r, em)
	}
	// The block's results are dropped. Calls counts the lines that the program has processed for r, and Discard reports
	// them as repeated work in the role's statistics.
	r.Calls.Discard()
	joiner := h.NewJoiner(r, em)
	responses := responseCollector{StderrCollector: h.NewStderrCollector()}
	// n is the line number for dead letters. It starts above 1 if r is a chunk of a larger block.
	for text, n := r.Body, stream.FirstLine(ctx); text != nil; n++ {
		line := *r
		line.Body, text = callee.SplitAfterLines(text, 1)
		if err := stream.Pace(ctx, 1); err != nil { // wait for the role's rate limit
			return err
		}
		err := responses.collect(ctx, h.Handler, line)
		switch {
		case err == nil:
			joiner.PassLines(ctx, line.Body)
			if err = joiner.Append(ctx, responses.text); err != nil {
				return err
			}
		case h.IsPermanentFailure(ctx, err, r.Attempt):
			if err = joiner.FailLine(ctx, line.Body, n, err); err != nil {
				return err
			}
		default:
			return err
		}
	}
	if err := joiner.Finish(ctx); err != nil {
		return err
	}
	return h.EmitStderr(ctx, &responses.Stderr, r, em)
}

// handleWithTombstones is the equivalent of WithTombstoneBypass for a batch. If h.tombstones is set, it emits the
// tombstones directly, and sends only the other records to the program. The outputs of records[i] go to the emitter
// b.To(i).
func (h *LineHandler) handleWithTombstones(ctx context.Context, records []stream.Record, b pool.Results) error {
	if !h.tombstones || !slices.ContainsFunc(records, func(r stream.Record) bool { return brokermsg.IsTombstone(r.Body, r.Header) }) {
		return h.handle(ctx, records, b)
	}
	nonTombstones := &pool.Subset{Parent: b} // maps the indexes of the remaining records back to those in b
	for i, r := range records {
		if !brokermsg.IsTombstone(r.Body, r.Header) {
			nonTombstones.Add(records, i)
		} else if err := b.To(i).Emit(ctx, stream.Out{Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	if len(nonTombstones.Records) == 0 {
		return nil
	}
	return h.handle(ctx, nonTombstones.Records, nonTombstones)
}
