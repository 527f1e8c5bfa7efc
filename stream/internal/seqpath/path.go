// Package seqpath encodes sequence paths, which tell a merge or an ordered role where a record belongs.
package seqpath

import (
	"encoding/binary"
	"slices"
)

// Path gives the position of a record among all descendants of its source record or fork. An assembling role (a
// merge or an ordered role) uses it to sort records, and to tell when none is missing, without knowing the graph or any
// counts.
//
// The first byte gives the record's kind, which says whether it is an ordinary record or a tombstone. It is followed by
// varint elements. For each output, a role appends these to the path of its input, in order:
//
//  1. If the input has several outputs, a digest element with a hash of all of them.
//  2. An index element, with the output's number among those of its input, and a flag for the last one.
//  3. If the output is copied to several edges and the copies will be merged, a fork element with the fork's ID, and a
//     digest element of the output's body.
//  4. If the output is copied to several edges, a digest element of those edges, and an index element for the copy.
type Path []byte

// The kinds of records. Kind 0 is an ordinary record. Any other kind is a tombstone, which is a placeholder that says
// that no record will arrive at its position. Handlers never see tombstones.
const (
	TombstoneNoOutput   = 1 // a role produced no output for its input
	TombstoneDeadLetter = 2 // the record became a dead letter
	// TombstoneDone says that the other records of the same fork or source record were already assembled and acked. A
	// redelivered record at this position must therefore not wait for them.
	TombstoneDone = 3
	// TombstoneForkLevel is added to the kind at each fork that a tombstone passes, and subtracted at the matching merge.
	// A kind below it therefore tells a merge that the tombstone arose in one of its own branches, and not before the fork.
	TombstoneForkLevel = 4
	// OrderedFlag is set in the first byte if an ordered role will sort the record after all forks in the path have
	// been merged.
	OrderedFlag = 1 << 7
)

// The low two bits of an element give its type, and the higher bits (elem>>2) its value. An index element has the bits
// 00, or 10 if it is the last one.
const (
	elemLastFlag = 1 << 1 // marks an index element as the last one
	ElemFork     = 1      // the 8-byte ID of a fork follows
	elemDigest   = 3      // a hash is in the higher bits
)

// Root is the path of a source record that a downstream role will put in order.
var Root = Path{OrderedFlag}

// AppendIndex appends an index element. Like append, it may modify the array of p.
func (p Path) AppendIndex(n int, last bool) Path {
	elem := uint64(n) << 2
	if last {
		elem |= elemLastFlag
	}
	return binary.AppendUvarint(p, elem)
}

// AppendFork appends a fork element with the fork's ID.
func (p Path) AppendFork(id uint64) Path {
	return binary.BigEndian.AppendUint64(append(p, ElemFork), id)
}

// AppendDigest appends a digest element with 26 bits of hash. The hash covers the items that the following index element
// numbers: all outputs of an input, or all edges that get copies. Records from two attempts are therefore never assembled
// together if the handler's outputs or the graph have changed in between.
func (p Path) AppendDigest(hash uint64) Path {
	return binary.AppendUvarint(p, hash>>38<<2|elemDigest)
}

func IsDigest(elem uint64) bool { return elem&elemDigest == elemDigest }

// TombstoneKind returns the kind of tombstone, or 0 for an ordinary record.
func (p Path) TombstoneKind() byte {
	if len(p) == 0 {
		return 0
	}
	return p[0] &^ OrderedFlag
}

// IsOrdered reports whether the path has OrderedFlag.
func (p Path) IsOrdered() bool { return len(p) > 0 && p[0]&OrderedFlag != 0 }

// WithKind returns a copy of the path with the given kind, and with spare capacity for a few more elements.
func (p Path) WithKind(kind byte) Path {
	c := append(make(Path, 0, len(p)+16), p...)
	c[0] = c[0]&OrderedFlag | kind
	return c
}

// Elements returns the path without its first byte.
func (p Path) Elements() Elements {
	if len(p) == 0 {
		return nil
	}
	return Elements(p[1:])
}

// SplitAtLastFork returns the path before its last fork, the ID of that fork, and the elements after it. It reports
// false if the path has no fork.
func (p Path) SplitAtLastFork() (prefix Path, id uint64, elems Elements, ok bool) {
	for rest := p.Elements(); len(rest) > 0; {
		if rest[0] == ElemFork && len(rest) > 8 { // a fork element is one marker byte and an 8-byte ID
			prefix, id, ok = p[:len(p)-len(rest)], binary.BigEndian.Uint64(rest[1:]), true
			rest = rest[9:]
			elems = rest
			continue
		}
		_, rest = rest.Next()
	}
	return prefix, id, elems, ok
}

// Elements is a sequence of index and digest elements from a Path.
type Elements []byte

// Next returns the first element, and the remaining ones.
func (elems Elements) Next() (uint64, Elements) {
	if elems[0] < 0x80 { // a varint of one byte
		return uint64(elems[0]), elems[1:]
	}
	elem, n := binary.Uvarint(elems)
	if n <= 0 {
		return 0, nil
	}
	return elem, elems[n:]
}

// IsFirst reports whether no record can precede a record with these elements.
func (elems Elements) IsFirst() bool {
	for len(elems) > 0 {
		var elem uint64
		if elem, elems = elems.Next(); elem>>2 != 0 && !IsDigest(elem) { // an index other than 0
			return false
		}
	}
	return true
}

// IsLast reports whether no record can follow a record with these elements.
func (elems Elements) IsLast() bool {
	for len(elems) > 0 {
		var elem uint64
		if elem, elems = elems.Next(); elem&elemLastFlag == 0 { // an index that is not the last; a digest always has this bit set
			return false
		}
	}
	return true
}

// IsOnlyDescendant reports whether a record with these elements is the only descendant of its source record. Each
// element must then be index 0 with elemLastFlag, which is encoded as a single byte.
func (elems Elements) IsOnlyDescendant() bool {
	return !slices.ContainsFunc(elems, func(elem byte) bool { return elem != elemLastFlag })
}

// Relation describes how the positions of two records relate.
type Relation uint8

const (
	Adjacent Relation = iota // no record comes between them
	Distant                  // some record comes between them
	Conflict                 // they have the same position, or come from different attempts
)

// Compare reports whether a precedes b, and how the two positions relate.
func (a Elements) Compare(b Elements) (before bool, relation Relation) {
	for len(a) > 0 && len(b) > 0 {
		var x, y uint64
		x, a = a.Next()
		y, b = b.Next()
		switch {
		case x == y:
			continue
		case IsDigest(x) || IsDigest(y):
			return false, Conflict
		case x>>2 == y>>2: // the same index, but only one is marked as last
			return y&elemLastFlag == 0, Conflict
		case x > y:
			x, y, a, b = y, x, b, a
		default:
			before = true
		}
		switch {
		case x&elemLastFlag != 0: // y follows an output that claims to be the last
			return before, Conflict
		case y>>2 == x>>2+1 && a.IsLast() && b.IsFirst():
			return before, Adjacent
		}
		return before, Distant
	}
	return len(a) < len(b), Conflict
}

// FromOutermostFork returns the path from its outermost fork on, or nil if it has no fork. The earlier elements are
// dropped because a replay is a source of its own, and has no position in the order of the original source.
func (p Path) FromOutermostFork() Path {
	for rest := p.Elements(); len(rest) > 0; _, rest = rest.Next() {
		if rest[0] == ElemFork && len(rest) > 8 { // a fork element is one marker byte and an 8-byte ID
			return append(Path{p.TombstoneKind()}, rest...)
		}
	}
	return nil
}

// WithoutForkIDs returns the elements of the path without its fork IDs, and the number of forks.
func (p Path) WithoutForkIDs() (elems Elements, forks int) {
	for rest := p.Elements(); len(rest) > 0; {
		if rest[0] == ElemFork && len(rest) > 8 {
			rest = rest[9:]
			forks++
			continue
		}
		var elem uint64
		elem, rest = rest.Next()
		elems = binary.AppendUvarint(elems, elem)
	}
	return elems, forks
}

// PlaceholderBody is the body of a tombstone that only fills a gap: the output went to another edge group, while other
// outputs of the same input go to this one. It is not a valid role name.
const PlaceholderBody = "."
