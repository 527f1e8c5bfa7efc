package worker

import (
	"cmp"
	"context"

	"weir/internal/worker/docmerge"
	"weir/internal/worker/proc"
	"weir/stream"
)

// MergeConfig configures the built-in merge. A fork sends a record down several branches, and the merge combines their
// results, called parts, into one record again. The zero value concatenates the parts as text.
type MergeConfig struct {
	Object   bool   // the parts are JSON objects, whose members are combined into one object
	Conflict bool   // with Object: fail if two parts change a member to different values; if false, the later part wins
	Array    bool   // the parts are JSON values, which become the elements of an array
	Sep      string // separator between texts
	Lines    bool   // merge line by line: the parts are blocks, and line i of the result combines line i of every part

	RecordMax int // with Lines: a larger result is split into records of this many bytes; 0 means stream.RecordBytesMax

	Tombstones bool // if one part is a Kafka tombstone (a message without a value), it is the result
}

// Merge returns a handler that combines the Parts of each record as cfg specifies. Parts that cannot be combined fail
// the record with a stream.Poison that names the role they came from.
func Merge(cfg MergeConfig) stream.Handler {
	// stream.Each calls the function for each record of a batch. withTombstoneBypass implements cfg.Tombstones.
	return stream.Each(withTombstoneBypass(cfg.Tombstones, func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if docmerge.HasNoResult(docmerge.Config(cfg), r.Parts) {
			return nil
		}
		// An annotation is metadata that a role in a branch attaches to its output, to tell the merge which fields it has
		// changed. Package stream calls it a note. Through stream.Annotator, the merge reads the annotations of its parts. If its
		// fork lies within a branch of another fork, it also annotates its own output for the enclosing merge.
		annotator, _ := e.(stream.Annotator)
		out, annotation, err := docmerge.Combine(docmerge.Config(cfg), r.Parts, annotator)
		switch {
		case err != nil:
			return stream.Poison(err)
		case cfg.Lines:
			return proc.EmitSplit(ctx, out, cmp.Or(cfg.RecordMax, stream.RecordBytesMax), e)
		case annotation != nil:
			return annotator.EmitNoted(ctx, out, annotation)
		}
		return e.Emit(ctx, out)
	}))
}
