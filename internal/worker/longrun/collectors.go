package longrun

import (
	"context"

	"weir/internal/worker/callee"
	"weir/internal/worker/pool"
	"weir/stream"
)

var newline = []byte{'\n'}

// singleRecordBatch lets a pool, which works on batches, process a single record. The pool calls To for the emitter of
// each record's outputs, and Nack for each record that fails. Both take the record's index, which is ignored here.
type singleRecordBatch struct {
	em  stream.Emitter
	err error
}

// To returns the emitter for the outputs of the only record.
func (b *singleRecordBatch) To(int) stream.Emitter { return b.em }

func (b *singleRecordBatch) Nack(_ int, err error) { b.err = err }

// responseCollector is an emitter that buffers a program's response instead of sending it downstream. The caller can
// then decide what to emit once it knows whether the record succeeded.
type responseCollector struct {
	text []byte // newline-terminated lines
	callee.StderrCollector
}

// collect sends r to a process of the pool and returns the record's error. The response replaces c.text.
func (c *responseCollector) collect(ctx context.Context, h *Handler, r stream.Record) error {
	c.text = nil
	return h.HandleOne(ctx, r, c)
}

// Emit appends a copy of the body to c.text.
func (c *responseCollector) Emit(_ context.Context, out stream.Out) error {
	c.text = append(append(c.text, out.Body...), '\n')
	return nil
}

// holdForCheck returns a pool.Results that buffers the results for records, in place of b. Once the records are complete,
// release checks their responses, and passes the outputs or the error of each to b.
func (h *Handler) holdForCheck(ctx context.Context, records []stream.Record, b pool.Results) (held pool.Results, release func()) {
	results := make(heldResults, len(records))
	for i := range results {
		results[i] = h.NewBuffer()
	}
	isReleased := make([]bool, len(records))
	releaseOne := func(i int) (isAccepted bool) {
		err := h.emitIfAccepted(ctx, &records[i], &results[i], b.To(i))
		if err != nil {
			b.Nack(i, err)
		}
		results[i].SetOutputs(nil)
		isReleased[i] = true
		return err == nil
	}
	release = func() {
		for i := range results {
			if !isReleased[i] {
				releaseOne(i)
			}
		}
	}
	if parent, canSettle := b.(pool.Settler); canSettle {
		return settlingResults{results, parent, releaseOne, isReleased}, release
	}
	return results, release
}

func (h *Handler) emitIfAccepted(ctx context.Context, r *stream.Record, result *callee.Buffer, em stream.Emitter) error {
	switch {
	case result.Err != nil:
		return result.Err
	case ctx.Err() != nil: // The record may never have reached a process.
		return context.Cause(ctx)
	}
	if err := h.Checker.CheckOutputs(ctx, r, result); err != nil {
		return err
	}
	return h.EmitResult(ctx, result, r, em)
}

// heldResults implements pool.Results by buffering the outputs and the error of each record.
type heldResults []callee.Buffer

func (rs heldResults) To(i int) stream.Emitter { return &rs[i] }

func (rs heldResults) Nack(i int, err error) { rs[i].Err = err }

// settlingResults adds pool.Settler to heldResults.
type settlingResults struct {
	heldResults
	parent     pool.Settler
	releaseOne func(i int) (isAccepted bool)
	isReleased []bool
}

func (rs settlingResults) Finish(ctx context.Context, i int) {
	if rs.releaseOne(i) {
		rs.parent.Finish(ctx, i)
	}
}

func (rs settlingResults) ReturnUnstarted(i int) {
	rs.isReleased[i] = true
	rs.parent.ReturnUnstarted(i)
}
