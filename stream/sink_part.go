package stream

import "context"

// HandlePart is Handle for the records with these indices, which ascend. It overwrites at. Several handlers may each take a part of one
// batch at the same time. The sink must not be a [BufferedSink].
func (h *SinkHandler) HandlePart(ctx context.Context, b *Batch, at []int) error {
	h.writes.nextBatch(ctx)
	if err := h.load(ctx, b.Records[0].ID.Source); err != nil {
		return err
	}
	h.failed = nil
	h.settle(ctx, b, at)
	return nil
}
