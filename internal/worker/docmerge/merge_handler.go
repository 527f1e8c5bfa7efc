package docmerge

import (
	"cmp"
	"context"

	"weir/internal/worker/callee"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// NewMergeHandler returns the handler of a merge role, which combines the Parts of each record.
func NewMergeHandler(cfg workerconfig.MergeConfig) stream.Handler {
	// stream.Each calls the function for each record of a batch. WithTombstoneBypass implements cfg.Tombstones.
	return mergeHandler{combiner(cfg).mergesJSON(), stream.Each(callee.WithTombstoneBypass(cfg.Tombstones, func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if hasNoResult(combiner(cfg), r.Parts) {
			return nil
		}
		// An annotation is metadata that a role in a branch attaches to its output, to tell the merge which fields it has
		// changed. Package stream calls it a note. Through stream.Annotator, the merge reads the annotations of its parts. If its
		// fork lies within a branch of another fork, it also annotates its own output for the enclosing merge.
		annotator, _ := e.(stream.Annotator)
		out, annotation, err := combineParts(combiner(cfg), r.Parts, annotator)
		switch {
		case err != nil:
			return stream.Poison(err)
		case cfg.Lines:
			return proc.EmitSplit(ctx, out, cmp.Or(cfg.RecordMax, stream.RecordBytesMax), e)
		case annotation != nil:
			return annotator.EmitNoted(ctx, out, annotation)
		}
		return e.Emit(ctx, out)
	}))}
}

type mergeHandler struct {
	mergesJSON bool
	stream.Handler
}

// TakesBuffers implements docbuffer.Consumer. A merge of JSON only moves values.
func (h mergeHandler) TakesBuffers() bool { return h.mergesJSON }
