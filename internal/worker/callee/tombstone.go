package callee

// A Kafka tombstone is a record without a value, which marks its key as deleted. A program has nothing to process in
// it, and any response would give it a value. Tombstones therefore bypass programs and endpoints.

import (
	"context"

	"weir/internal/record/brokermsg"
	"weir/stream"
)

// WithTombstoneBypass wraps handle so that it never sees tombstones, which are emitted unchanged instead. enabled is the
// role's setting for that. If it is false, handle is returned as it is.
func WithTombstoneBypass(enabled bool, handle Func) Func {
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
