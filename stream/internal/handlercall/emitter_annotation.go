package handlercall

import (
	"context"

	"weir/stream"
	"weir/stream/internal/seqpath"
)

// NoteRoom implements stream.Annotator.
func (e *Emitter) NoteRoom() (int, bool) { return e.SeqPath.AnnotationCapacity() }

// EmitNoted implements stream.Annotator.
func (e *Emitter) EmitNoted(ctx context.Context, o stream.Out, note []byte) error {
	if capacity, awaited := e.NoteRoom(); !awaited || len(note) > capacity {
		return e.Emit(ctx, o)
	}
	e.batch.mu.Lock()
	defer e.batch.mu.Unlock()
	if err := e.resolveAndCheck(&o); err != nil {
		// If no edge starts at the output's port, the output may become a dead letter instead of an error.
		return e.storeUnrouted(&o, err)
	}
	// Upstream of a merge, outputs are retained until the handler returns. e.ordinal is then the index of this one.
	if err := e.deferOutput(&o); err != nil {
		return err
	}
	if e.annotations == nil {
		e.annotations = make(map[int]seqpath.Path)
	}
	e.annotations[e.ordinal] = seqpath.Path(nil).AppendAnnotation(note)
	return nil
}

// Notes implements stream.Annotator.
func (e *Emitter) Notes(part int) ([][]byte, bool) {
	if e.Group == nil || part >= len(e.Group.DataParts()) {
		return nil, false
	}
	return seqpath.Path(e.Group.DataParts()[part].Record.SequencePath).Annotations()
}

// ForkLines returns the number of lines, and of non-blank lines, that a merged record had at its fork. Both are
// 0 if the record was a single line or is not the result of a merge.
func (e *Emitter) ForkLines() (lines, nonBlank int) {
	if e.Group == nil || len(e.Group.DataParts()) == 0 {
		return 0, 0
	}
	size := e.Group.DataParts()[0].ForkSize()
	return size.Lines, size.NonBlank
}

// Branch returns the number of the branch that produced one of the parts of a merged record. part is an index into
// Record.Parts, and the result is an index into the edges on which the fork sent its copies.
func (e *Emitter) Branch(part int) int { return e.Group.DataParts()[part].Branch() }
