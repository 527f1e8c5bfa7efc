package worker

// This file gives a function the keys `input: path` and `output: files`. The files are those of mode each (each_files.go),
// but their paths travel in the record's frame, and the process stays.

import (
	"cmp"
	"context"

	"weir/internal/record/takeover"
	"weir/internal/ship/largefile"
	"weir/internal/worker/frame"
	"weir/internal/worker/proc"
	"weir/stream"
)

// preparedPerCall is how many records have their files for each call that can run: the next is copied while one runs.
const preparedPerCall = 2

// fileFunctionHandler is the handler of a function that works on files.
type fileFunctionHandler struct {
	*poolHandler
	files    *fileProgram
	prepared chan struct{} // semaphore for the records that have files on the scratch disk
}

func newFileFunctionHandler(p *program, cfg Config) *fileFunctionHandler {
	limit := max(cfg.Capacity, preparedPerCall*cap(p.processSlots)*max(cfg.Function.Threads, 1))
	return &fileFunctionHandler{newFrameHandler(p, cfg).poolHandler, newFileProgram(p, cfg), make(chan struct{}, limit)}
}

// ConsumesFileRefs implements fileref.Consumer. Without a path, the function gets the content in its frame.
func (h *fileFunctionHandler) ConsumesFileRefs() bool { return h.files.inputPath }

// Handle makes one call for each record.
func (h *fileFunctionHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.beginBatch(b)
	return stream.Each(withTombstoneBypass(h.files.tombstones, h.handleFile)).Handle(ctx, b)
}

func (h *fileFunctionHandler) handleFile(ctx context.Context, r stream.Record, em stream.Emitter) error {
	scope := largefile.ScopeOf(ctx)
	if scope == nil {
		return errFilesNeedNode
	}
	if err := acquireOrReturn(ctx, takeover.Peek(ctx), h.prepared); err != nil {
		return err
	}
	defer func() { <-h.prepared }()
	if err := stream.Sleep(ctx, 0); err != nil { // fails if the role has halted
		return err
	}
	call := &functionFiles{fileRun: fileRun{prog: h.files, scope: scope, record: &r}, ctx: ctx, markFinished: func() {}}
	defer call.close()
	if err := call.prepareInput(ctx); err != nil {
		return err
	}
	if err := scope.AwaitBacklog(ctx, cap(h.prepared)); err != nil {
		return err
	}
	if err := call.createFiles(ctx); err != nil {
		return err
	}
	result, returned := blockResult{Emitter: em}, resultCollector{Emitter: em}
	if call.outputDir != "" {
		result.Emitter = &returned
	}
	err := h.handleOne(frame.WithFiles(ctx, call), r, &result)
	call.markFinished()
	if call.outputDir != "" {
		blamesDisk := err != nil && !stream.IsPoison(err) && reportsFullDisk(err.Error())
		err = cmp.Or(call.workspace.CheckSpace(blamesDisk), err)
	}
	switch {
	case err != nil:
		return err
	case call.outputDir != "":
		if err := call.emitOutputDir(ctx, em); err != nil {
			return err
		}
		return em.EmitBatch(ctx, returned.results)
	case !result.hasOutput:
		return call.checkForDiscardedWork(ctx)
	}
	return nil
}

// functionFiles implements frame.Files for one record.
type functionFiles struct {
	fileRun
	ctx          context.Context // of the handler
	wasAttached  bool
	markFinished func() // removes the file from the role's status
}

// Attach implements frame.Files. A second process gets new files at new paths, since the first may have changed them, or may
// still be writing there.
func (f *functionFiles) Attach(process *proc.Conn) (a frame.Attachment, err error) {
	if f.wasAttached {
		f.close()
		f.workspace, f.outputDir = nil, ""
		if err := f.createFiles(f.ctx); err != nil {
			return a, err
		}
	} else if name := fileNameOf(f.record); name != "" {
		f.markFinished = f.scope.MarkRunning(name)
	}
	f.wasAttached = true
	if a.Directory = f.outputDir; f.inputCopy != nil {
		a.Path = f.inputCopy.Path
	}
	var cpu *cpuProgress
	if f.prog.hasDefaultDeadline {
		cpu = newCPUProgress(process.Tree.Usage)
	}
	directory := f.outputDir
	a.Progress = func() (sum int64) {
		if directory != "" {
			sum = outputDirProgress(directory)
		}
		return sum + cpu.sample()
	}
	return a, nil
}
