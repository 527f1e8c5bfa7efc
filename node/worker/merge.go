package worker

import (
	"cmp"
	"context"

	"weir/internal/worker/docmerge"
	"weir/stream"
)

// MergeConfig configures the built-in merge. The zero value concatenates the parts of a fork as text. Object and Array
// combine them as JSON instead, and Lines merges blocks line by line.
type MergeConfig = docmerge.Config

// Merge returns a handler that combines the Parts of each record as cfg specifies. Parts that cannot be combined fail
// the record with a stream.Poison that names the role they came from.
func Merge(cfg MergeConfig) stream.Handler {
	// stream.Each calls the function for each record of a batch. withTombstoneBypass implements cfg.Tombstones.
	return stream.Each(withTombstoneBypass(cfg.Tombstones, func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if docmerge.HasNoResult(cfg, r.Parts) {
			return nil
		}
		// An annotation is metadata that a role in a branch attaches to its output, to tell the merge which fields it has
		// changed. Package stream calls it a note. Through stream.Noter, the merge reads the annotations of its parts. If its
		// fork lies within a branch of another fork, it also annotates its own output for the enclosing merge.
		annotator, _ := e.(stream.Noter)
		out, annotation, err := docmerge.Combine(cfg, r.Parts, annotator)
		switch {
		case err != nil:
			return stream.Poison(err)
		case cfg.Lines:
			return emitSplit(ctx, out, cmp.Or(cfg.RecordMax, stream.RecordBytesMax), e)
		case annotation != nil:
			return annotator.EmitNoted(ctx, out, annotation)
		}
		return e.Emit(ctx, out)
	}))
}
