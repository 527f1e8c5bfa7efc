package aggregate

import "context"

// maxPrefetchedFrames is how far the producer may run ahead of the consumer, so that a short pause in one does not
// stall the other.
const maxPrefetchedFrames = 8

// prefetchGroups runs groups in a separate goroutine, and passes what it produces to yield on the calling goroutine.
// Reduce uses it to merge spilled runs on one core while it formats rows on another.
//
// Groups are handed over in frames, buffers of about ioBufferBytes that circulate between the two goroutines.
// prefetchGroups does not return before the producer has.
func prefetchGroups(ctx context.Context, groups groupSource, yield yieldFunc) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// Both channels have capacity for all frames, so no send blocks.
	full := make(chan []byte, maxPrefetchedFrames)
	free := make(chan []byte, maxPrefetchedFrames)
	for range maxPrefetchedFrames - 1 {
		free <- nil
	}
	// The producer stops at the end of groups or when ctx is cancelled. The loop below waits for it.
	go func() {
		defer close(full)
		var frame []byte
		err := groups(ctx, func(sortKey, states []byte) error {
			frame = appendGroup(frame, sortKey, states)
			if len(frame) < ioBufferBytes {
				return nil
			}
			full <- frame
			frame = <-free // The consumer returns every frame, even after an error.
			return context.Cause(ctx)
		})
		if err != nil {
			cancel(err)
		}
		full <- frame
	}()
	for frame := range full {
		err := ctx.Err()
		for rest := frame; err == nil && len(rest) > 0; {
			var sortKey, states []byte
			sortKey, rest = cutLengthPrefixed(rest)
			states, rest = cutLengthPrefixed(rest)
			err = yield(sortKey, states)
		}
		if err != nil {
			cancel(err)
		}
		free <- frame[:0]
	}
	return context.Cause(ctx)
}
