package callee

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"weir/internal/worker/calls"
	"weir/internal/worker/proc"
	"weir/stream"
)

// Buffer is an emitter that buffers the outputs, the stderr and the error of one line.
type Buffer struct {
	Outs []stream.Out
	size int // approximate memory of outs, in bytes
	Err  error
	StderrCollector
}

// outputOverheadBytes estimates the memory of a buffered output apart from its body.
const outputOverheadBytes = 128

// Emit buffers an output with a copy of its body. The key and headers need no copy: they belong to the line, or were
// decoded for this output.
func (r *Buffer) Emit(_ context.Context, out stream.Out) error {
	if r.size > proc.MaxBufferedResponseBytes {
		return calls.SingleRecordError(fmt.Sprintf("the outputs of one line have more than %d bytes, the limit with batch, remember or accept", proc.MaxBufferedResponseBytes))
	}
	out.Body, out.Buffers = bytes.Clone(out.Body), out.Buffers.Retained()
	r.Outs = append(r.Outs, out)
	r.size += len(out.Body) + out.Buffers.Bytes() + outputOverheadBytes
	return nil
}

// EmitTo emits the buffered outputs to em, or returns the line's error if it failed.
func (r *Buffer) EmitTo(ctx context.Context, em stream.Emitter) error {
	if r.Err != nil {
		return r.Err
	}
	for _, out := range r.Outs {
		if err := em.Emit(ctx, out); err != nil {
			return err
		}
	}
	return nil
}

// NewBuffer returns an empty buffer with the limits of the role.
func (p *Role) NewBuffer() Buffer { return Buffer{StderrCollector: p.NewStderrCollector()} }

// EmitResult emits the buffered outputs for r and then its stderr lines, or returns its error.
func (p *Role) EmitResult(ctx context.Context, result *Buffer, r *stream.Record, em stream.Emitter) error {
	if err := result.EmitTo(ctx, em); err != nil {
		return err
	}
	return p.EmitStderr(ctx, &result.Stderr, r, em)
}

// Buffers implements pool.Results by storing the outputs and the error of each record in its buffer.
type Buffers []*Buffer

// To returns the emitter for the outputs of record i.
func (bs Buffers) To(i int) stream.Emitter { return bs[i] }

// Nack fails record i.
func (bs Buffers) Nack(i int, err error) { bs[i].Err = err }

// StderrCollector is embedded in emitters that buffer their output. It collects a program's stderr lines, which later go
// to the role's port `err`. This package sends a program's responses with Emit and its stderr lines with EmitBatch, so
// every line that arrives through EmitBatch is from stderr.
type StderrCollector struct{ Stderr proc.StderrLines }

// NewStderrCollector returns a collector with the same size limit as the program's output records.
func (p *Role) NewStderrCollector() StderrCollector {
	return StderrCollector{proc.StderrLines{Limit: p.MaxOutput}}
}

// EmitBatch stores a copy of each body.
func (c *StderrCollector) EmitBatch(_ context.Context, outs []stream.Out) error {
	for i := range outs {
		c.Stderr.Add(outs[i].Body)
	}
	return nil
}

// Offer is the non-blocking form of Emit. It exists only because stream.Emitter requires it, and always fails.
func (*StderrCollector) Offer(stream.Out) error { return errors.ErrUnsupported }
