package worker

// A Kafka tombstone is a record without a value, which marks its key as deleted. A program has nothing to process in
// it, and any response would give it a value. Tombstones therefore bypass programs and endpoints.

import (
	"context"
	"slices"

	"weir/internal/brokermsg"
	"weir/stream"
)

// withTombstoneBypass wraps handle so that tombstones are emitted unchanged, if enabled is set. The input of a merge
// has one part from each branch. If the forked record was a tombstone, so are its parts, and the merge emits just one.
func withTombstoneBypass(enabled bool, handle recordFunc) recordFunc {
	if !enabled {
		return handle
	}
	return func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		out := r.Out
		for _, part := range r.Parts {
			if brokermsg.IsTombstone(part.Body, part.Header) {
				out = part.Out
			}
		}
		if brokermsg.IsTombstone(out.Body, out.Header) {
			return em.Emit(ctx, stream.Out{Key: out.Key, Header: out.Header})
		}
		return handle(ctx, r, em)
	}
}

// handleWithTombstones emits the tombstones of a batch directly, and sends the other records to the program. It does so
// only if h.tombstones enables the bypass. b receives the results, and b.To(i) is the emitter for records[i].
func (h *lineHandler) handleWithTombstones(ctx context.Context, records []stream.Record, b resultBatch) error {
	if !h.tombstones || !slices.ContainsFunc(records, func(r stream.Record) bool { return brokermsg.IsTombstone(r.Body, r.Header) }) {
		return h.handle(ctx, records, b)
	}
	nonTombstones := subBatch{parent: b} // maps the indexes of the remaining records back to those in b
	for i, r := range records {
		if !brokermsg.IsTombstone(r.Body, r.Header) {
			nonTombstones.records = append(nonTombstones.records, r)
			nonTombstones.indexes = append(nonTombstones.indexes, i)
		} else if err := b.To(i).Emit(ctx, stream.Out{Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	if len(nonTombstones.records) == 0 {
		return nil
	}
	return h.handle(ctx, nonTombstones.records, nonTombstones)
}
