package aggregate

import "context"

// maxPrefetchedBuffers is how far the producer may run ahead of the consumer, so that a short pause in one does not
// stall the other.
const maxPrefetchedBuffers = 8

// prefetchGroups runs produceGroups in a separate goroutine, and passes each group to yield on the calling goroutine. A
// group is one sort key together with the encoded states of the aggregate functions, such as sums, for that key. When
// an aggregate computes its result, this lets it merge its sorted files on one core while it formats rows on another.
//
// Groups are handed over in buffers of about ioBufferBytes, which circulate between the two goroutines. prefetchGroups
// does not return before the producer has.
func prefetchGroups(ctx context.Context, produceGroups groupSource, yield yieldFunc) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Both channels have capacity for all buffers, so no send blocks.
	full := make(chan []byte, maxPrefetchedBuffers)
	free := make(chan []byte, maxPrefetchedBuffers)
	for range maxPrefetchedBuffers - 1 {
		free <- nil
	}
	// The producer stops after the last group, or when ctx is cancelled. The loop below waits for it.
	go func() {
		defer close(full)
		var buf []byte
		err := produceGroups(ctx, func(sortKey, states []byte) error {
			buf = appendGroup(buf, sortKey, states)
			if len(buf) < ioBufferBytes {
				return nil
			}
			full <- buf
			buf = <-free // The consumer returns every buffer, even after an error.
			return context.Cause(ctx)
		})
		if err != nil {
			cancel(err)
		}
		full <- buf
	}()
	for buf := range full {
		err := ctx.Err()
		for rest := buf; err == nil && len(rest) > 0; {
			var sortKey, states []byte
			sortKey, rest = cutLengthPrefixed(rest)
			states, rest = cutLengthPrefixed(rest)
			err = yield(sortKey, states)
		}
		if err != nil {
			cancel(err)
		}
		free <- buf[:0]
	}
	return context.Cause(ctx)
}
