package worker

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"weir/stream"
)

// How the calls for the documents or lines of one record get into the journal one by one, and stop at a halt.

// documentCalls is documents for a handler that makes a call for each.
func documentCalls(d *Document, role string, call handler) handler {
	plain := documents(d, role, call)
	if d == nil {
		return plain
	}
	return func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		if !bytes.Contains(r.Body, newline) {
			return plain(ctx, r, em)
		}
		parts, index := stream.PartsOf(ctx, &r), -1
		return documents(d, role, func(ctx context.Context, doc stream.Record, em stream.Emitter) error {
			index++
			if outs, found := parts.Find(index, 1); found {
				return replay(ctx, outs, em)
			}
			if err := stream.Sleep(ctx, 0); err != nil {
				return err
			}
			if parts == nil {
				return call(ctx, doc, em)
			}
			kept := &copier{Emitter: em}
			err := call(ctx, doc, kept)
			if err == nil {
				parts.Add(index, 1, kept.outs)
			}
			return err
		})(ctx, r, em)
	}
}

// copier is an emitter that keeps a copy of the answers. It does not keep stderr, which comes by EmitBatch.
type copier struct {
	stream.Emitter
	outs []stream.Out
}

func (c *copier) Emit(ctx context.Context, o stream.Out) error {
	c.outs = append(c.outs, stream.Out{Body: bytes.Clone(o.Body), Key: bytes.Clone(o.Key), Header: maps.Clone(o.Header), Port: o.Port})
	return c.Emitter.Emit(ctx, o)
}

func replay(ctx context.Context, outs []stream.Out, em stream.Emitter) error {
	return (&lineResult{outs: outs}).handOn(ctx, em)
}

// enqueue queues those lines of a record that its journal lacks. The others have their results at once.
func (h *batcher) enqueue(parts *stream.Parts, lines []*batchLine) {
	h.queue.add(slices.DeleteFunc(slices.Clone(lines), func(l *batchLine) (found bool) {
		l.parts = parts
		if l.outs, found = parts.Find(l.number, 1); found {
			close(l.done)
		}
		return found
	}))
}

// refuseHalted ends lines without a call if their role has halted, and returns the others.
func refuseHalted(lines []*batchLine) []*batchLine {
	return slices.DeleteFunc(slices.Clone(lines), func(l *batchLine) bool {
		err := l.halted()
		if err != nil {
			l.lineResult = lineResult{err: err}
			l.suspect = false
			close(l.done)
		}
		return err != nil
	})
}
