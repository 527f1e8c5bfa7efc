package stream

import (
	"encoding/binary"
	"slices"
)

// sequencePath gives the position of a record among all descendants of its source record or fork. An assembling role (a
// merge or an ordered role) uses it to sort records, and to tell when none is missing, without knowing the graph or any
// counts. Exported fields call it a Trail.
//
// The first byte gives the record's kind, which says whether it is an ordinary record or a tombstone. It is followed by
// varint elements. For each output, a role appends these to the path of its input, in order:
//
//  1. If the input has several outputs, a digest element with a hash of all of them.
//  2. An index element, with the output's number among those of its input, and a flag for the last one.
//  3. If the output is copied to several edges and the copies will be merged, a fork element with the fork's ID, and a
//     digest element of the output's body.
//  4. If the output is copied to several edges, a digest element of those edges, and an index element for the copy.
type sequencePath []byte

// The kinds of records. Kind 0 is an ordinary record. Any other kind is a tombstone, which is a placeholder that says
// that no record will arrive at its position. Handlers never see tombstones.
const (
	tombstoneNoOutput   = 1 // a role produced no output for its input
	tombstoneDeadLetter = 2 // the record became a dead letter
	// tombstoneDone says that the other records of the same fork or source record were already assembled and acked. A
	// redelivered record at this position must therefore not wait for them.
	tombstoneDone = 3
	// tombstoneForkLevel is added to the kind at each fork that a tombstone passes, and subtracted at the matching merge.
	// A kind below it therefore tells a merge that the tombstone arose in one of its own branches, and not before the fork.
	tombstoneForkLevel = 4
	// pathOrderedFlag is set in the first byte if an ordered role will sort the record after all forks in the path have
	// been merged.
	pathOrderedFlag = 1 << 7
)

// The low two bits of an element give its type, and the higher bits (elem>>2) its value. An index element has the bits
// 00, or 10 if it is the last one.
const (
	elemLastFlag = 1 << 1 // marks an index element as the last one
	elemFork     = 1      // the 8-byte ID of a fork follows
	elemDigest   = 3      // a hash is in the higher bits
)

// rootSequencePath is the path of a source record that a downstream role will put in order.
var rootSequencePath = sequencePath{pathOrderedFlag}

// appendIndex appends an index element. Like append, it may modify the array of p.
func (p sequencePath) appendIndex(n int, last bool) sequencePath {
	elem := uint64(n) << 2
	if last {
		elem |= elemLastFlag
	}
	return binary.AppendUvarint(p, elem)
}

// appendFork appends a fork element with the fork's ID.
func (p sequencePath) appendFork(id uint64) sequencePath {
	return binary.BigEndian.AppendUint64(append(p, elemFork), id)
}

// appendDigest appends a digest element with 26 bits of hash. The hash covers the items that the following index element
// numbers: all outputs of an input, or all edges that get copies. Records from two attempts are therefore never assembled
// together if the handler's outputs or the graph have changed in between.
func (p sequencePath) appendDigest(hash uint64) sequencePath {
	return binary.AppendUvarint(p, hash>>38<<2|elemDigest)
}

func isDigest(elem uint64) bool { return elem&elemDigest == elemDigest }

// tombstoneKind returns the kind of tombstone, or 0 for an ordinary record.
func (p sequencePath) tombstoneKind() byte {
	if len(p) == 0 {
		return 0
	}
	return p[0] &^ pathOrderedFlag
}

// isOrdered reports whether the path has pathOrderedFlag.
func (p sequencePath) isOrdered() bool { return len(p) > 0 && p[0]&pathOrderedFlag != 0 }

// withKind returns a copy of the path with the given kind, and with spare capacity for a few more elements.
func (p sequencePath) withKind(kind byte) sequencePath {
	c := append(make(sequencePath, 0, len(p)+16), p...)
	c[0] = c[0]&pathOrderedFlag | kind
	return c
}

// elements returns the path without its first byte.
func (p sequencePath) elements() pathElements {
	if len(p) == 0 {
		return nil
	}
	return pathElements(p[1:])
}

// splitAtLastFork returns the path before its last fork, the ID of that fork, and the elements after it. It reports
// false if the path has no fork.
func (p sequencePath) splitAtLastFork() (prefix sequencePath, id uint64, elems pathElements, ok bool) {
	for rest := p.elements(); len(rest) > 0; {
		if rest[0] == elemFork && len(rest) > 8 { // a fork element is one marker byte and an 8-byte ID
			prefix, id, ok = p[:len(p)-len(rest)], binary.BigEndian.Uint64(rest[1:]), true
			rest = rest[9:]
			elems = rest
			continue
		}
		_, rest = rest.next()
	}
	return prefix, id, elems, ok
}

// pathElements is a sequence of index and digest elements from a sequencePath.
type pathElements []byte

// next returns the first element, and the remaining ones.
func (elems pathElements) next() (uint64, pathElements) {
	if elems[0] < 0x80 { // a varint of one byte
		return uint64(elems[0]), elems[1:]
	}
	elem, n := binary.Uvarint(elems)
	if n <= 0 {
		return 0, nil
	}
	return elem, elems[n:]
}

// isFirst reports whether no record can precede a record with these elements.
func (elems pathElements) isFirst() bool {
	for len(elems) > 0 {
		var elem uint64
		if elem, elems = elems.next(); elem>>2 != 0 && !isDigest(elem) { // an index other than 0
			return false
		}
	}
	return true
}

// isLast reports whether no record can follow a record with these elements.
func (elems pathElements) isLast() bool {
	for len(elems) > 0 {
		var elem uint64
		if elem, elems = elems.next(); elem&elemLastFlag == 0 { // an index that is not the last; a digest always has this bit set
			return false
		}
	}
	return true
}

// isOnlyDescendant reports whether a record with these elements is the only descendant of its source record. Each
// element must then be index 0 with elemLastFlag, which is encoded as a single byte.
func (elems pathElements) isOnlyDescendant() bool {
	return !slices.ContainsFunc(elems, func(elem byte) bool { return elem != elemLastFlag })
}

// pathRelation describes how the positions of two records relate.
type pathRelation uint8

const (
	pathsAdjacent pathRelation = iota // no record comes between them
	pathsDistant                      // some record comes between them
	pathsConflict                     // they have the same position, or come from different attempts
)

// compare reports whether a precedes b, and how the two positions relate.
func (a pathElements) compare(b pathElements) (before bool, relation pathRelation) {
	for len(a) > 0 && len(b) > 0 {
		var x, y uint64
		x, a = a.next()
		y, b = b.next()
		switch {
		case x == y:
			continue
		case isDigest(x) || isDigest(y):
			return false, pathsConflict
		case x>>2 == y>>2: // the same index, but only one is marked as last
			return y&elemLastFlag == 0, pathsConflict
		case x > y:
			x, y, a, b = y, x, b, a
		default:
			before = true
		}
		switch {
		case x&elemLastFlag != 0: // y follows an output that claims to be the last
			return before, pathsConflict
		case y>>2 == x>>2+1 && a.isLast() && b.isFirst():
			return before, pathsAdjacent
		}
		return before, pathsDistant
	}
	return len(a) < len(b), pathsConflict
}
