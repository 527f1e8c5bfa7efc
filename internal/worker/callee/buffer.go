package callee

import (
	"bytes"
	"context"
	"errors"

	"weir/internal/worker/proc"
	"weir/stream"
)

// Buffer is an emitter that buffers the outputs, the stderr and the error of one line. Once the outputs exceed
// proc.MaxBufferedResponseBytes, all of them move to a file, which copies of the Buffer share.
type Buffer struct {
	Outs     []stream.Out    // nil if IsOnDisk; the methods work in both cases
	size     int             // approximate memory of Outs, in bytes
	spilled  *spilledOutputs // nil unless IsOnDisk
	spillDir string
	Err      error
	StderrCollector
}

// outputOverheadBytes estimates the memory of a buffered output apart from its body.
const outputOverheadBytes = 128

// Emit buffers an output with a copy of its body. The key and headers need no copy: they belong to the line, or were
// decoded for this output.
func (r *Buffer) Emit(_ context.Context, out stream.Out) error {
	if r.size > proc.MaxBufferedResponseBytes {
		outs := r.Outs
		r.Outs, r.size, r.spilled = nil, 0, newSpilledOutputs(r.spillDir)
		for _, earlier := range outs {
			if err := r.spilled.add(earlier); err != nil {
				return err
			}
		}
	}
	if r.IsOnDisk() {
		return r.spilled.add(out)
	}
	out.Body, out.Buffers = bytes.Clone(out.Body), out.Buffers.Retained()
	r.Outs = append(r.Outs, out)
	r.size += len(out.Body) + out.Buffers.Bytes() + outputOverheadBytes
	return nil
}

// IsOnDisk reports whether the outputs have moved to a file.
func (r *Buffer) IsOnDisk() bool { return r.spilled != nil }

// ForEach calls visit for each output in order, and stops at the first error.
func (r *Buffer) ForEach(visit func(stream.Out) error) error {
	if r.IsOnDisk() {
		return r.spilled.forEach(visit)
	}
	for _, out := range r.Outs {
		if err := visit(out); err != nil {
			return err
		}
	}
	return nil
}

// Rewrite lets edit change each output, and removes those for which it returns false. For outputs on disk, edit runs whenever
// they are read. No Emit may follow.
func (r *Buffer) Rewrite(edit func(*stream.Out) (keep bool)) {
	if r.IsOnDisk() {
		r.spilled.rewrites = append(r.spilled.rewrites, edit)
		return
	}
	kept := r.Outs[:0]
	for i := range r.Outs {
		if edit(&r.Outs[i]) {
			kept = append(kept, r.Outs[i])
		}
	}
	r.Outs = kept
}

// SetOutputs replaces the outputs, and frees the file of the earlier ones.
func (r *Buffer) SetOutputs(outs []stream.Out) {
	r.spilled.close()
	r.Outs, r.size, r.spilled = outs, 0, nil
}

// EmitTo emits the buffered outputs to em, or returns the line's error if it failed. It frees their file, so it can emit
// outputs on disk only once.
func (r *Buffer) EmitTo(ctx context.Context, em stream.Emitter) error {
	defer r.spilled.close()
	if r.Err != nil {
		return r.Err
	}
	return r.ForEach(func(out stream.Out) error { return em.Emit(ctx, out) })
}

// NewBuffer returns an empty buffer with the limits of the role.
func (p *Role) NewBuffer() Buffer {
	return Buffer{spillDir: p.spillDir, StderrCollector: p.NewStderrCollector()}
}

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
