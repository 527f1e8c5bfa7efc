package aggregate

import "context"

// framesAhead is how many frames a source may be ahead of its reader, so that a short pause of one does not stop the other.
const framesAhead = 8

// runAhead yields the groups of a source, which meanwhile runs on another core. It returns when the source has.
func runAhead(ctx context.Context, groups source, yield yield) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	full := make(chan []byte, framesAhead) // Both channels have room for all frames, so no send blocks.
	free := make(chan []byte, framesAhead)
	for range framesAhead - 1 {
		free <- nil
	}
	go func() { // It ends with the source or with ctx, and the loop below waits for it.
		defer close(full)
		var frame []byte
		err := groups(ctx, func(sortKey, states []byte) error {
			frame = appendGroup(frame, sortKey, states)
			if len(frame) < bufferBytes {
				return nil
			}
			full <- frame
			frame = <-free // The reader returns each frame, also after an error.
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
			sortKey, rest = cutSized(rest)
			states, rest = cutSized(rest)
			err = yield(sortKey, states)
		}
		if err != nil {
			cancel(err)
		}
		free <- frame[:0]
	}
	return context.Cause(ctx)
}
