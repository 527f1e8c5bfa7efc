package longrun

import (
	"context"

	"weir/internal/record/takeover"
	"weir/internal/worker/callee"
	"weir/internal/worker/filerun"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// preparedPerCall is how many records have their files for each call that can run: the next is copied while one runs.
const preparedPerCall = 2

// fileFunctionHandler is the handler of a function that works on files.
type fileFunctionHandler struct {
	*Handler
	files                 *filerun.Files
	inputPath, tombstones bool          // as in Config
	prepared              chan struct{} // semaphore for the records that have files on the scratch disk
}

func newFileFunctionHandler(p *callee.Role, cfg workerconfig.Config) *fileFunctionHandler {
	limit := max(cfg.Capacity, preparedPerCall*p.Procs*max(cfg.Function.Threads, 1))
	return &fileFunctionHandler{NewFrameHandler(p, cfg).Handler, filerun.New(p, cfg), cfg.InputPath, cfg.Tombstones, make(chan struct{}, limit)}
}

// ConsumesFileRefs implements fileref.Consumer.
func (h *fileFunctionHandler) ConsumesFileRefs() bool {
	return h.inputPath || h.Role.ConsumesFileRefs()
}

// Handle makes one call for each record.
func (h *fileFunctionHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	return h.FileDocuments.Handle(ctx, b, stream.Each(callee.WithTombstoneBypass(h.tombstones, h.handleFile)).Handle)
}

func (h *fileFunctionHandler) handleFile(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if err := callee.AcquireOrReturn(ctx, takeover.Peek(ctx), h.prepared); err != nil {
		return err
	}
	defer func() { <-h.prepared }()
	if err := stream.Sleep(ctx, 0); err != nil { // fails if the role has halted
		return err
	}
	return h.files.CallFunction(ctx, r, em, cap(h.prepared), h.HandleOne)
}
