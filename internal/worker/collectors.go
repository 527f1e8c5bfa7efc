package worker

import (
	"context"
	"errors"

	"weir/internal/worker/proc"
	"weir/stream"
)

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
	stderrCollector
}

// collect sends r to a process of the pool and returns the record's error. The response replaces c.text.
func (c *responseCollector) collect(ctx context.Context, h *poolHandler, r stream.Record) error {
	c.text = nil
	return h.handleOne(ctx, r, c)
}

// Emit appends a copy of the body to c.text.
func (c *responseCollector) Emit(_ context.Context, out stream.Out) error {
	c.text = append(append(c.text, out.Body...), '\n')
	return nil
}

// stderrCollector is embedded in emitters that buffer their output. It collects a program's stderr lines, which later go
// to the role's port `err`. This package sends a program's responses with Emit and its stderr lines with EmitBatch, so
// every line that arrives through EmitBatch is from stderr.
type stderrCollector struct{ stderr proc.StderrLines }

// newStderrCollector returns a collector with the same size limit as the program's output records.
func (p *program) newStderrCollector() stderrCollector {
	return stderrCollector{proc.StderrLines{Limit: p.MaxOutput}}
}

// EmitBatch stores a copy of each body.
func (c *stderrCollector) EmitBatch(_ context.Context, outs []stream.Out) error {
	for i := range outs {
		c.stderr.Add(outs[i].Body)
	}
	return nil
}

// Offer is the non-blocking form of Emit. It exists only because stream.Emitter requires it, and always fails.
func (*stderrCollector) Offer(stream.Out) error { return errors.ErrUnsupported }
