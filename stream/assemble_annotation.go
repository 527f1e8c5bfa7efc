package stream

import (
	"context"
	"encoding/binary"
)

// Noter attaches annotations to outputs, and is implemented by the Emitters of a Batch. Its methods call an annotation a
// note. A note is a short byte string that a role between a fork and its merge passes to that merge, for example to say
// which fields of a document the role has changed. The merge receives it with each part that descends from the output.
// No other role sees it, and the merge does not pass it on.
type Noter interface {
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

// An annotation is stored in the output's sequence path, which is a list of elements:
//
//   - Each role adds the index of the output among the outputs of its input record.
//   - A fork adds a marker with its ID, and the index of the copy that it sends along each branch.
//   - A digest is a hash by which a merge recognizes outputs that come from different attempts at one record.
//
// Indices and digests are varints, whose low two bits give their type. An annotation follows the output's index, and is
// encoded as digest elements with annotationFlag set. A node that does not support annotations takes them for ordinary
// digests, and forwards them. Like different digests, different annotations mark records as coming from different
// attempts.
const (
	annotationBytesPerElem     = 7                                   // payload bytes in one element
	annotationFlag             = 1 << (8*annotationBytesPerElem + 2) // the bit above the payload, which no digest has
	encodedAnnotationElemBytes = 9                                   // size of such an element as a varint
	// maxAnnotationPathBytes is how much of a sequence path's 2 KiB the annotations may use. The remainder is enough for the
	// other elements of a path through 64 roles, which add up to 14 bytes each, and 31 forks, which add up to 13 bytes each.
	maxAnnotationPathBytes = 80 * encodedAnnotationElemBytes
)

func isAnnotation(elem uint64) bool { return elem >= annotationFlag && isDigest(elem) }

// appendAnnotation appends the elements that encode data.
func (p sequencePath) appendAnnotation(data []byte) sequencePath {
	for len(data) > 0 {
		var b [8]byte
		data = data[copy(b[8-annotationBytesPerElem:], data):]
		p = binary.AppendUvarint(p, annotationFlag|binary.BigEndian.Uint64(b[:])<<2|elemDigest)
	}
	return p
}

// annotationCapacity returns the maximum size of the next annotation, and whether the path contains a fork.
func (p sequencePath) annotationCapacity() (bytes int, forked bool) {
	used := 0
	for rest := p.elements(); len(rest) > 0; {
		if rest[0] == elemFork && len(rest) > 8 { // a fork element is one marker byte and an 8-byte ID
			rest, forked = rest[9:], true
			continue
		}
		var elem uint64
		// Another special digest element holds the line counts of a fork's block. It counts against the same limit.
		if elem, rest = rest.next(); isAnnotation(elem) || isForkSize(elem) {
			used += encodedAnnotationElemBytes
		}
	}
	return max(maxAnnotationPathBytes-used, 0) / encodedAnnotationElemBytes * annotationBytesPerElem, forked
}

// annotations returns the annotations since the last fork, as described at Noter.Notes.
func (p sequencePath) annotations() (all [][]byte, direct bool) {
	_, _, rest, _ := p.splitAtLastFork()
	indexCount, inAnnotation := 0, false // only the indices before the first annotation are counted
	for len(rest) > 0 {
		var elem uint64
		switch elem, rest = rest.next(); {
		case isAnnotation(elem):
			if !inAnnotation {
				all = append(all, nil)
			}
			var b [8]byte
			binary.BigEndian.PutUint64(b[:], elem>>2)
			all[len(all)-1] = append(all[len(all)-1], b[8-annotationBytesPerElem:]...)
		case !isDigest(elem) && all == nil:
			indexCount++
		}
		inAnnotation = isAnnotation(elem)
	}
	// A direct route has the index of the fork's copy and, if there is an annotation, that of the role that added
	// it.
	return all, indexCount == 1+min(len(all), 1)
}

func (e *recordEmitter) NoteRoom() (int, bool) { return e.seqPath.annotationCapacity() }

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
		e.annotations = make(map[int]sequencePath)
	}
	e.annotations[e.ordinal] = sequencePath(nil).appendAnnotation(note)
	return nil
}

func (e *recordEmitter) Notes(part int) ([][]byte, bool) {
	// e.group holds the parts that a merge has assembled into this record.
	if e.group == nil || part >= len(e.group.dataParts) {
		return nil, false
	}
	return sequencePath(e.group.dataParts[part].rec.Trail).annotations() // Trail is the sequence path
}
