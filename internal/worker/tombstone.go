package worker

// A Kafka tombstone is a record without a value, which marks its key as deleted. A program has nothing to process in
// it, and any response would give it a value. Tombstones therefore bypass programs and endpoints.

import (
	"context"
	"slices"

	"weir/internal/record/brokermsg"
	"weir/internal/worker/pool"
	"weir/stream"
)

// withTombstoneBypass wraps handle so that it never sees tombstones, which are emitted unchanged instead. enabled is the
// role's setting for that. If it is false, handle is returned as it is.
func withTombstoneBypass(enabled bool, handle recordFunc) recordFunc {
	if !enabled {
		return handle
	}
	return func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		// Out is the record's content: its key, headers and body. In a merge, the content is in Parts instead, one for each branch.
		// If a part is a tombstone, so was the record that was forked, and the merge emits a single tombstone for it.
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

// handleWithTombstones is the equivalent of withTombstoneBypass for a batch. If h.tombstones is set, it emits the
// tombstones directly, and sends only the other records to the program. The outputs of records[i] go to the emitter
// b.To(i).
func (h *lineHandler) handleWithTombstones(ctx context.Context, records []stream.Record, b pool.Results) error {
	if !h.tombstones || !slices.ContainsFunc(records, func(r stream.Record) bool { return brokermsg.IsTombstone(r.Body, r.Header) }) {
		return h.handle(ctx, records, b)
	}
	nonTombstones := &pool.Subset{Parent: b} // maps the indexes of the remaining records back to those in b
	for i, r := range records {
		if !brokermsg.IsTombstone(r.Body, r.Header) {
			nonTombstones.Add(records, i)
		} else if err := b.To(i).Emit(ctx, stream.Out{Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	if len(nonTombstones.Records) == 0 {
		return nil
	}
	return h.handle(ctx, nonTombstones.Records, nonTombstones)
}
