package seqpath

import (
	"bytes"
	"encoding/binary"

	"weir/internal/base/fieldpath"
)

// ForkSize is the number of lines that a block had at its fork, and the number of those that were not blank. The
// merge that joins the fork's branches needs it, for example to apply memory limits per line. The zero value stands
// for a single line.
//
// The size travels in the record's sequence path, which is encoded as a list of varint elements. The low two bits of
// an element give its type: the index of an output, a fork, or a digest, which is a hash. The element with the size has
// the type of a digest. In place of a hash it holds the two counts, and forkSizeFlag to tell it from a real digest.
type ForkSize struct{ Lines, NonBlank int }

const (
	// forkSizeBits is the width of each of the two counts. It is enough for the largest record.
	forkSizeBits = 27
	// forkSizeFlag is the bit that marks a path element as a fork size. It lies above both counts, and no real digest has
	// it set. The next higher bit, annotationFlag, marks another such use of the digest type: an annotation, in which a role
	// on a branch passes a few bytes to the merge.
	forkSizeFlag = annotationFlag >> 1
	// MaxPathBytesForForkSize is the length of the longest sequence path to which a fork size is still added. A path has a
	// size limit, of which MaxAnnotationPathBytes are set aside for annotations. Fork sizes must stay within that share.
	MaxPathBytesForForkSize = MaxAnnotationPathBytes - encodedAnnotationElemBytes
)

// isForkSize reports whether elem is a digest element whose highest set bit is forkSizeFlag.
func isForkSize(elem uint64) bool { return elem/forkSizeFlag == 1 && IsDigest(elem) }

// ForkSizeOf counts the lines of a block. It returns the zero value for a single line.
func ForkSizeOf(body []byte) (size ForkSize) {
	if bytes.IndexByte(body, '\n') < 0 {
		return size
	}
	for line := range bytes.SplitSeq(body, []byte{'\n'}) {
		size.Lines++
		if !fieldpath.IsBlank(line) {
			size.NonBlank++
		}
	}
	return size
}

// AppendForkSize appends an element that holds s.
func (p Path) AppendForkSize(s ForkSize) Path {
	return binary.AppendUvarint(p, forkSizeFlag|(uint64(s.Lines)<<forkSizeBits|uint64(s.NonBlank))<<2|elemDigest)
}

// FindForkSize returns the fork size among the elements that follow a fork, or the zero value if there is none.
func (elems Elements) FindForkSize() ForkSize {
	const mask = 1<<forkSizeBits - 1
	for len(elems) > 0 {
		var elem uint64
		if elem, elems = elems.Next(); isForkSize(elem) {
			return ForkSize{Lines: int(elem >> (2 + forkSizeBits) & mask), NonBlank: int(elem >> 2 & mask)}
		}
	}
	return ForkSize{}
}
