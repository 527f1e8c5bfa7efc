package longrun

import (
	"context"

	"weir/internal/worker/callee"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/pool"
	"weir/stream"
)

// frameBlockHandler is the handler of a program in mode frame that receives blocks. One frame then carries many
// independent lines, which is much faster than a frame for each. So that a bad line does not take the others with it, a
// block that has failed permanently is sent again line by line, unless the program has already printed an output for it.
type frameBlockHandler struct {
	*FrameHandler
	document *docmerge.Splitter // nil unless each line is a document
}

// Handle returns when every record has a response or was nacked.
func (h frameBlockHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	return h.FileDocuments.Handle(ctx, b, h.handleBatch)
}

func (h frameBlockHandler) handleBatch(ctx context.Context, b *stream.Batch) error {
	return h.handle(ctx, b.Records, b)
}

func (h frameBlockHandler) handle(ctx context.Context, records []stream.Record, b pool.Results) error {
	results := make(blockResults, len(records))
	for i := range results {
		results[i].Emitter = b.To(i)
	}
	var batchErr error
	if h.document != nil {
		batchErr = h.document.SendBlocks(ctx, h.Role, records, results, h.submit)
	} else {
		batchErr = h.Handler.HandleRecords(ctx, records, results)
	}
	for i, result := range results {
		r, err := &records[i], result.err
		if err != nil && err != docmerge.ErrNeedsSingleLines && docmerge.HasIndependentLines(r) {
			h.Tracker.WarnOfRerun(ctx)
		}
		if !result.hasOutput && h.IsPermanentFailure(ctx, err, r.Attempt) && docmerge.HasIndependentLines(r) {
			err = h.handleLineByLine(ctx, r, b.To(i))
		}
		if err != nil {
			b.Nack(i, err)
		}
	}
	return batchErr
}

// handleLineByLine sends each line of a block in a frame of its own, and makes dead letters of those that fail. Nothing
// is emitted until every line is settled, because a retry that succeeds as one block would repeat those outputs.
func (h frameBlockHandler) handleLineByLine(ctx context.Context, r *stream.Record, em stream.Emitter) error {
	r.Calls.Discard() // The calls for the failed block count as repeated.
	outputs := h.NewBuffer()
	joiner := h.NewJoiner(r, &outputs)
	for text, number := r.Body, stream.FirstLine(ctx); text != nil; number++ {
		line, result := *r, h.NewBuffer()
		line.Body, text = callee.SplitAfterLines(text, 1)
		if err := stream.Pace(ctx, 1); err != nil { // wait for the role's rate limit
			return err
		}
		request := line
		request.Body, result.Err = h.document.RequestForLine(ctx, line)
		if result.Err == nil && (request.Body != nil || h.document == nil) {
			result.Err = h.HandleOne(ctx, request, &result)
		}
		if h.document.MergeLine(ctx, h.Role, line, &result); result.Err == nil {
			joiner.PassLines(ctx, line.Body)
		}
		if err := joiner.AddLine(ctx, &line, number, &result, true); err != nil { // true: outputs are not joined
			return err
		}
	}
	joiner.Emitter = em
	if err := joiner.Finish(ctx); err != nil {
		return err
	}
	if err := outputs.EmitTo(ctx, em); err != nil {
		return err
	}
	return h.EmitStderr(ctx, joiner.Stderr, r, em)
}

// blockResults is a pool.Results that passes outputs on, but holds errors back.
type blockResults []blockResult

func (rs blockResults) To(i int) stream.Emitter { return &rs[i] }

func (rs blockResults) Nack(i int, err error) { rs[i].err = err }

type blockResult struct {
	stream.Emitter
	hasOutput bool
	err       error
}

func (r *blockResult) Emit(ctx context.Context, out stream.Out) error {
	r.hasOutput = true
	return r.Emitter.Emit(ctx, out)
}
