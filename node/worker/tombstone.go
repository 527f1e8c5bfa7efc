package worker

// A tombstone has no value to work on, and any answer would turn it into one. So it bypasses programs and endpoints.

import (
	"context"
	"slices"

	"weir/internal/brokermsg"
	"weir/stream"
)

// bypassed returns a handler that hands tombstones on unchanged, if tombstones is set. A merge gets one from each branch.
func bypassed(tombstones bool, handle handler) handler {
	if !tombstones {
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

// handleValues hands the tombstones of a batch on, and gives the other records to the program.
func (l *line) handleValues(ctx context.Context, records []stream.Record, b batch) error {
	if !l.tombstones || !slices.ContainsFunc(records, func(r stream.Record) bool { return brokermsg.IsTombstone(r.Body, r.Header) }) {
		return l.handle(ctx, records, b)
	}
	values := share{of: b}
	for i, r := range records {
		if !brokermsg.IsTombstone(r.Body, r.Header) {
			values.records = append(values.records, r)
			values.places = append(values.places, i)
		} else if err := b.To(i).Emit(ctx, stream.Out{Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	if len(values.records) == 0 {
		return nil
	}
	return l.handle(ctx, values.records, values)
}
