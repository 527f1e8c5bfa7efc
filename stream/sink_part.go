package stream

import "context"

// HandlePart is like Handle, but writes only the records of b with the given indices, which must be ascending. It
// overwrites indices. Several SinkHandlers may each handle a part of the same batch concurrently, as the shards of a
// stateful role do. The sink must not be a [BufferedSink].
func (h *SinkHandler) HandlePart(ctx context.Context, b *Batch, indices []int) error {
	h.writeTimer.PrepareContext(ctx)
	if err := h.loadDedupSet(ctx, b.Records[0].ID.Source); err != nil {
		return err
	}
	h.keyOrderErr = nil
	h.writeRecords(ctx, b, indices)
	return nil
}
