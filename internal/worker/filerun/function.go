package filerun

// This file gives a function the keys `input: path` and `output: files`. The files are those of mode each,
// but their paths travel in the record's frame, and the process stays.

import (
	"bytes"
	"cmp"
	"context"
	"maps"

	"weir/internal/record/document"
	"weir/internal/worker/callee"
	"weir/internal/worker/frame"
	"weir/internal/worker/proc"
	"weir/stream"
)

// CallFunction creates the files for r, passes r to send with a context that names them, and emits the outputs. maxBacklog is
// as for Begin.
func (p *Files) CallFunction(ctx context.Context, r stream.Record, em stream.Emitter, maxBacklog int, send callee.Func) error {
	run, err := p.Begin(ctx, &r, maxBacklog)
	if err != nil {
		return err
	}
	defer run.Close()
	call := &functionFiles{Run: run, ctx: ctx, markFinished: func() {}}
	if err := call.createFiles(ctx); err != nil {
		return err
	}
	returned := resultCollector{Emitter: em, holdsResults: call.outputDir != ""}
	err = send(frame.WithFiles(ctx, call), r, &returned)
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
	case !returned.hasOutput:
		return call.checkForDiscardedWork(ctx)
	}
	return nil
}

// functionFiles implements frame.Files for one record.
type functionFiles struct {
	*Run
	ctx          context.Context // of the handler
	wasAttached  bool
	markFinished func() // removes the file from the role's status
}

// Attach implements frame.Files. A second process gets new files at new paths, since the first may have changed them, or may
// still be writing there.
func (f *functionFiles) Attach(process *proc.Conn) (a frame.Attachment, err error) {
	if f.wasAttached {
		f.Close()
		f.workspace, f.outputDir = nil, ""
		if err := f.createFiles(f.ctx); err != nil {
			return a, err
		}
	} else if name := NameOf(f.record); name != "" {
		f.markFinished = f.scope.MarkRunning(name)
	}
	f.wasAttached = true
	if a.Directory = f.outputDir; f.inputCopy != nil {
		a.Path = f.inputCopy.Path
	}
	var cpu *CPUProgress
	if f.files.hasDefaultDeadline {
		cpu = NewCPUProgress(process.Tree.Usage)
	}
	directory := f.outputDir
	a.Progress = func() (sum int64) {
		if directory != "" {
			sum = outputDirProgress(directory)
		}
		return sum + cpu.Sample()
	}
	return a, nil
}

// resultPort gets the results of a function with `output: files`, as lines. Its outputs are its files.
const resultPort = "result"

// resultCollector holds a call's results back until its files are emitted, so that a failure leaves nothing downstream.
type resultCollector struct {
	stream.Emitter
	holdsResults bool // the role has `output: files`
	results      []stream.Out
	hasOutput    bool
}

func (c *resultCollector) Emit(ctx context.Context, out stream.Out) error {
	if c.hasOutput = true; !c.holdsResults || out.Port != "" {
		return c.Emitter.Emit(ctx, out)
	}
	header := maps.Clone(document.Unmark(out.Header))
	delete(header, stream.HeaderRecord)
	buffers := out.Buffers.Retained()
	// The results of a generator arrive joined, like those for any file.
	for line := range bytes.SplitSeq(bytes.Clone(bytes.TrimSuffix(out.Body, newline)), newline) {
		c.results = append(c.results, stream.Out{Body: line, Key: bytes.Clone(out.Key), Header: header, Port: resultPort, Buffers: buffers})
	}
	return nil
}
