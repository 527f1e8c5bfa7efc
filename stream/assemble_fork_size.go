package stream

import (
	"bytes"
	"encoding/binary"

	"weir/internal/base/fieldpath"
)

// forkSize is the number of lines that a block had at its fork, and the number of those that were not blank. The
// merge that joins the fork's branches needs it, for example to apply memory limits per line. The zero value stands
// for a single line, or for a fork on a node of an older release.
//
// The size travels in the record's sequence path, which is encoded as a list of varint elements. The low two bits of
// an element give its type: the index of an output, a fork, or a digest, which is a hash. Older releases know no other
// type, but forward digests unchanged. The element with the size therefore has the type of a digest. In place of a hash
// it holds the two counts, and forkSizeFlag to tell it from a real digest.
type forkSize struct{ lines, nonBlank int }

const (
	// forkSizeBits is the width of each of the two counts. It is enough for the largest record.
	forkSizeBits = 27
	// forkSizeFlag is the bit that marks a path element as a fork size. It lies above both counts, and no real digest has
	// it set. The next higher bit, annotationFlag, marks another such use of the digest type: an annotation, in which a role
	// on a branch passes a few bytes to the merge.
	forkSizeFlag = annotationFlag >> 1
	// maxPathBytesForForkSize is the length of the longest sequence path to which a fork size is still added. A path has a
	// size limit, of which maxAnnotationPathBytes are set aside for annotations. Fork sizes must stay within that share.
	maxPathBytesForForkSize = maxAnnotationPathBytes - encodedAnnotationElemBytes
)

// isForkSize reports whether elem is a digest element whose highest set bit is forkSizeFlag.
func isForkSize(elem uint64) bool { return elem/forkSizeFlag == 1 && isDigest(elem) }

// forkSizeOf counts the lines of a block. It returns the zero value for a single line.
func forkSizeOf(body []byte) (size forkSize) {
	if bytes.IndexByte(body, '\n') < 0 {
		return size
	}
	for line := range bytes.SplitSeq(body, newline) {
		size.lines++
		if !fieldpath.IsBlank(line) {
			size.nonBlank++
		}
	}
	return size
}

// appendForkSize appends an element that holds s.
func (p sequencePath) appendForkSize(s forkSize) sequencePath {
	return binary.AppendUvarint(p, forkSizeFlag|(uint64(s.lines)<<forkSizeBits|uint64(s.nonBlank))<<2|elemDigest)
}

// findForkSize returns the fork size among the elements that follow a fork, or the zero value if there is none.
func (elems pathElements) findForkSize() forkSize {
	const mask = 1<<forkSizeBits - 1
	for len(elems) > 0 {
		var elem uint64
		if elem, elems = elems.next(); isForkSize(elem) {
			return forkSize{lines: int(elem >> (2 + forkSizeBits) & mask), nonBlank: int(elem >> 2 & mask)}
		}
	}
	return forkSize{}
}

// ForkLines returns the number of lines, and of non-blank lines, that a merged record had at its fork. Both are
// 0 if the record was a single line or is not the result of a merge.
func (e *recordEmitter) ForkLines() (lines, nonBlank int) {
	// e.group holds the parts that the merge has joined. Its dataParts are those that are not tombstones.
	if e.group == nil || len(e.group.dataParts) == 0 {
		return 0, 0
	}
	size := e.group.dataParts[0].elems.findForkSize()
	return size.lines, size.nonBlank
}

// Branch returns the number of the branch that produced one of the parts of a merged record. part is an index into
// Record.Parts, and the result is an index into the edges on which the fork sent its copies.
func (e *recordEmitter) Branch(part int) int {
	for elems := e.group.dataParts[part].elems; len(elems) > 0; {
		var elem uint64
		if elem, elems = elems.next(); !isDigest(elem) { // the first index after the fork numbers the branch
			return int(elem >> 2)
		}
	}
	return 0
}
