package seqpath

import "encoding/binary"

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
	// MaxAnnotationPathBytes is how much of a sequence path's 2 KiB the annotations may use. The remainder is enough for the
	// other elements of a path through 64 roles, which add up to 14 bytes each, and 31 forks, which add up to 13 bytes each.
	MaxAnnotationPathBytes = 80 * encodedAnnotationElemBytes
)

func isAnnotation(elem uint64) bool { return elem >= annotationFlag && IsDigest(elem) }

// AppendAnnotation appends the elements that encode data.
func (p Path) AppendAnnotation(data []byte) Path {
	for len(data) > 0 {
		var b [8]byte
		data = data[copy(b[8-annotationBytesPerElem:], data):]
		p = binary.AppendUvarint(p, annotationFlag|binary.BigEndian.Uint64(b[:])<<2|elemDigest)
	}
	return p
}

// AnnotationCapacity returns the maximum size of the next annotation, and whether the path contains a fork.
func (p Path) AnnotationCapacity() (bytes int, forked bool) {
	used := 0
	for rest := p.Elements(); len(rest) > 0; {
		if rest[0] == ElemFork && len(rest) > 8 { // a fork element is one marker byte and an 8-byte ID
			rest, forked = rest[9:], true
			continue
		}
		var elem uint64
		// Another special digest element holds the line counts of a fork's block. It counts against the same limit.
		if elem, rest = rest.Next(); isAnnotation(elem) || isForkSize(elem) {
			used += encodedAnnotationElemBytes
		}
	}
	return max(MaxAnnotationPathBytes-used, 0) / encodedAnnotationElemBytes * annotationBytesPerElem, forked
}

// Annotations returns the annotations since the last fork, as described at stream.Annotator.
func (p Path) Annotations() (all [][]byte, direct bool) {
	_, _, rest, _ := p.SplitAtLastFork()
	indexCount, inAnnotation := 0, false // only the indices before the first annotation are counted
	for len(rest) > 0 {
		var elem uint64
		switch elem, rest = rest.Next(); {
		case isAnnotation(elem):
			if !inAnnotation {
				all = append(all, nil)
			}
			var b [8]byte
			binary.BigEndian.PutUint64(b[:], elem>>2)
			all[len(all)-1] = append(all[len(all)-1], b[8-annotationBytesPerElem:]...)
		case !IsDigest(elem) && all == nil:
			indexCount++
		}
		inAnnotation = isAnnotation(elem)
	}
	// A direct route has the index of the fork's copy and, if there is an annotation, that of the role that added
	// it.
	return all, indexCount == 1+min(len(all), 1)
}
