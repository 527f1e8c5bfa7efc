package stream

import (
	"context"

	"weir/stream/wire"
)

// HasWrittenFrom reports whether the sink has written a record of the mark's source and generation that the mark does not
// cover. It must not run concurrently with Handle.
func (h *SinkHandler) HasWrittenFrom(ctx context.Context, mark wire.LowWater) (bool, error) {
	if err := h.loadDedupSet(ctx, mark.Source); err != nil {
		return false, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dedupSetFor(mark.Source).End(mark.Gen) > mark.Next, nil
}
