package docmerge

import (
	"bytes"
	"context"
	"maps"

	"weir/internal/worker/callee"
	"weir/stream"
)

// A slow role stores its outputs in an output journal, so that a record that is delivered again does not repeat
// expensive calls. A record may hold many documents or lines, each of which needs a call. This file journals those calls
// individually, and stops making calls once the role has halted. A stream.Parts is the journal of these partial results
// for one record. It is unrelated to the parts of a merge.

// WrapJournaled returns a handler that invokes call once for each document in a record. In a multi-line record,
// documents with a journal entry are served from the journal, and the outputs of the others are added to it.
// If d is nil, records are plain text and are not split.
func (d *Splitter) WrapJournaled(call callee.Func) callee.Func {
	unjournaled := d.Wrap(call)
	if d == nil {
		return unjournaled
	}
	return func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		if !bytes.Contains(r.Body, newline) {
			return unjournaled(ctx, r, em)
		}
		// journal is nil if the role has no output journal. Its method Find may still be called, and then finds nothing.
		journal, index := stream.PartsOf(ctx, &r), -1
		return d.Wrap(func(ctx context.Context, doc stream.Record, em stream.Emitter) error {
			index++
			if outs, found := journal.Find(index, 1); found { // 1: each entry covers one document
				return (&callee.Buffer{Outs: outs}).EmitTo(ctx, em)
			}
			// Start no further call if the role has halted. Sleep returns an error in that case, even for a duration of 0.
			if err := stream.Sleep(ctx, 0); err != nil {
				return err
			}
			if journal == nil {
				return call(ctx, doc, em)
			}
			recorder := &recordingEmitter{Emitter: em}
			err := call(ctx, doc, recorder)
			if err == nil {
				journal.Add(index, 1, recorder.outs)
			}
			return err
		})(ctx, r, em)
	}
}

// recordingEmitter forwards outputs and keeps a copy of each. It does not copy stderr lines, which use EmitBatch.
type recordingEmitter struct {
	stream.Emitter
	outs []stream.Out
}

func (c *recordingEmitter) Emit(ctx context.Context, o stream.Out) error {
	c.outs = append(c.outs, stream.Out{Body: bytes.Clone(o.Body), Key: bytes.Clone(o.Key), Header: maps.Clone(o.Header), Port: o.Port, Buffers: o.Buffers.Retained()})
	return c.Emitter.Emit(ctx, o)
}
