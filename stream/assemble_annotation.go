package stream

import (
	"context"

	"weir/stream/internal/seqpath"
)

// Annotator attaches annotations to outputs, and is implemented by the Emitters of a Batch. Its methods call an annotation a
// note. A note is a short byte string that a role between a fork and its merge passes to that merge, for example to say
// which fields of a document the role has changed. The merge receives it with each part that descends from the output.
// No other role sees it, and the merge does not pass it on.
type Annotator interface {
	// NoteRoom returns the maximum size of the next note, in bytes. awaited is false if no downstream merge waits for
	// the outputs.
	NoteRoom() (bytes int, awaited bool)
	// EmitNoted is like Emit, but attaches a note. A note that exceeds NoteRoom is dropped.
	EmitNoted(ctx context.Context, o Out, note []byte) error
	// Notes returns the notes of Record.Parts[part], oldest first, each padded with up to six zero bytes.
	//
	// direct reports that no role has handled the record between the fork and the role that added the first note. If there
	// is no note, it reports that the branch has no role at all.
	Notes(part int) (notes [][]byte, direct bool)
}

func (e *recordEmitter) NoteRoom() (int, bool) { return e.seqPath.AnnotationCapacity() }

func (e *recordEmitter) EmitNoted(ctx context.Context, o Out, note []byte) error {
	if capacity, awaited := e.NoteRoom(); !awaited || len(note) > capacity {
		return e.Emit(ctx, o)
	}
	e.batch.mu.Lock()
	defer e.batch.mu.Unlock()
	if err := e.checkOutput(&o); err != nil {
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

func (e *recordEmitter) Notes(part int) ([][]byte, bool) {
	// e.group holds the parts that a merge has assembled into this record.
	if e.group == nil || part >= len(e.group.dataParts) {
		return nil, false
	}
	return seqpath.Path(e.group.dataParts[part].rec.SequencePath).Annotations() // SequencePath is the sequence path
}

// ForkLines returns the number of lines, and of non-blank lines, that a merged record had at its fork. Both are
// 0 if the record was a single line or is not the result of a merge.
func (e *recordEmitter) ForkLines() (lines, nonBlank int) {
	// e.group holds the parts that the merge has joined. Its dataParts are those that are not tombstones.
	if e.group == nil || len(e.group.dataParts) == 0 {
		return 0, 0
	}
	size := e.group.dataParts[0].elems.FindForkSize()
	return size.Lines, size.NonBlank
}

// Branch returns the number of the branch that produced one of the parts of a merged record. part is an index into
// Record.Parts, and the result is an index into the edges on which the fork sent its copies.
func (e *recordEmitter) Branch(part int) int {
	for elems := e.group.dataParts[part].elems; len(elems) > 0; {
		var elem uint64
		if elem, elems = elems.Next(); !seqpath.IsDigest(elem) { // the first index after the fork numbers the branch
			return int(elem >> 2)
		}
	}
	return 0
}
