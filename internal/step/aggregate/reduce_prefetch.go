package aggregate

import (
	"context"

	"weir/internal/base/varint"
)

// maxPrefetchedBuffers is how far the goroutine that produces groups may run ahead of the one that consumes them, so that
// a short pause in one does not stall the other.
const maxPrefetchedBuffers = 8

// prefetchGroups runs produceGroups in a separate goroutine, and passes each group to yield on the calling goroutine.
//
// An aggregate groups its lines by key, and writes partial results to files that are sorted by that key. To compute its
// final result, it merges those files and formats a row for each group. prefetchGroups lets it do these two things on
// different cores. A group is passed as its sort key and its states, the encoded running values of the aggregate
// functions, such as sums.
//
// Groups are handed over in buffers of about ioBufferBytes, which circulate between the two goroutines. prefetchGroups
// does not return before the producer has.
func prefetchGroups(ctx context.Context, produceGroups groupSource, yield yieldFunc) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Both channels have capacity for all buffers, so no send blocks.
	filledBuffers := make(chan []byte, maxPrefetchedBuffers)
	emptyBuffers := make(chan []byte, maxPrefetchedBuffers)
	for range maxPrefetchedBuffers - 1 { // The producer starts with the remaining buffer. Each is allocated on first use.
		emptyBuffers <- nil
	}
	// The producer stops after the last group, or when ctx is cancelled. The loop below waits for it.
	go func() {
		defer close(filledBuffers)
		var buf []byte
		err := produceGroups(ctx, func(sortKey, states []byte) error {
			buf = varint.AppendBytes(varint.AppendBytes(buf, sortKey), states)
			if len(buf) < ioBufferBytes {
				return nil
			}
			filledBuffers <- buf
			buf = <-emptyBuffers // The consumer returns every buffer, even after an error.
			return context.Cause(ctx)
		})
		if err != nil {
			cancel(err)
		}
		filledBuffers <- buf
	}()
	for buf := range filledBuffers {
		err := ctx.Err()
		for fields := (varint.Reader{Rest: buf}); err == nil && len(fields.Rest) > 0; {
			sortKey, states := fields.Bytes(), fields.Bytes()
			err = yield(sortKey, states)
		}
		if err != nil {
			cancel(err)
		}
		emptyBuffers <- buf[:0]
	}
	return context.Cause(ctx)
}
