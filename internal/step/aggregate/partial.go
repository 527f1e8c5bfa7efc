package aggregate

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"math/bits"
	"slices"
	"strconv"
)

// An aggregate is like SQL's GROUP BY: Spec.By lists the fields to group by, and Spec.Into the output columns, each with
// its aggregate function. As in MapReduce, a Combiner on each node aggregates some lines, and Reduce merges the results.
// For each group, each column has a state, which is what its function has accumulated so far, such as a running sum.
//
// A partial (partial result) carries the states of one group from a Combiner to Reduce. It is a single line:
//
//	KEY \t STATES CHECKSUM
//
// KEY is the canonical JSON of each field of Spec.By, joined by fieldSeparator, or noKey if there are no such fields.
// STATES has the state of each column of Spec.Into, each followed by fieldSeparator. CHECKSUM is the CRC-32C of
// everything before it, in hexadecimal.
//
// A state is empty if it has seen no value. For count, sum, min and max it is a number or a JSON string, and for mean
// it is SUM/COUNT. The other functions have a sequence of elements, joined by elementSeparator. A collation key is an
// encoding of a value whose byte order is the sort order of the values. One element is:
//
//	quantile             BUCKET/COUNT, for one bucket of a histogram
//	collect              JSON
//	distinct             canonical JSON, or the collation key of an array or object
//	top, min_by, max_by  a collation key, pairSeparator, and JSON
//
// An aggregate with a window divides event time into slices, called panes, of which each window covers one or more.
// STATES is then preceded by the number of the pane and a fieldSeparator. The pane is not part of KEY, so all panes of
// a group are routed to the same node.
const (
	fieldSeparator   = 0x1f // never occurs in JSON
	elementSeparator = 0x1e
	pairSeparator    = 0x1d
	noKey            = "*" // an empty key could be mistaken for a missing one
	checksumBytes    = 8
)

// maxValueBytes limits the JSON size of a group key, and of each value that a function stores. Groups that do not fit in
// memory are spilled to sorted files. Merging those holds one group from each file, so the limit bounds that memory.
const maxValueBytes = 64 << 10

// partialChunkBytes is the size of STATES above which a group is split into several partials, so that each fits in a
// record.
const partialChunkBytes = 32 << 10

// maxElementBytes is an upper bound on the size of an element. A collation key has at most four bytes per byte of JSON.
const maxElementBytes = 5 * maxValueBytes

var errCorruptState = errors.New("it is damaged, or was made for another aggregate")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendChecksum appends the CHECKSUM of data. Its seed is derived from the Spec, so a partial that was made for other
// keys or functions fails the check.
func (a *Aggregate) appendChecksum(dst, data []byte) []byte {
	var sum [4]byte
	binary.BigEndian.PutUint32(sum[:], crc32.Update(a.checksumSeed, castagnoli, data))
	return hex.AppendEncode(dst, sum[:])
}

// appendPartials appends a partial for each group of t.
func (a *Aggregate) appendPartials(dst []byte, t *groupTable) []byte {
	for group := range t.numGroups() {
		start := len(dst)
		pane, key := a.splitPaneKey(t.key(group))
		dst = append(append(dst, key...), '\t')
		if a.paneGrid != nil { // the aggregate has a window
			dst = append(strconv.AppendInt(dst, pane, 10), fieldSeparator)
		}
		prefixLen := len(dst) - start
		dst = t.appendStates(dst, t.row(group), true)
		if a.hasMultiValueState && len(dst)-start-prefixLen > partialChunkBytes {
			// The states are too large for one partial. Move the line to the scratch buffer t.states, and write it again in chunks.
			t.encodedStates = append(t.encodedStates[:0], dst[start:]...)
			dst = a.appendChunkedPartials(dst[:start], t.encodedStates[:prefixLen], t.encodedStates[prefixLen:])
		} else {
			dst = append(a.appendChecksum(dst, dst[start:]), '\n')
		}
	}
	return dst
}

// appendChunkedPartials splits states over several partials. Each starts with prefix and holds a chunk of one column's
// state. Its other states are empty, which is the identity for merging.
func (a *Aggregate) appendChunkedPartials(dst, prefix, states []byte) []byte {
	separators := bytes.Repeat([]byte{fieldSeparator}, len(a.into))
	for i, rest := range bytes.Split(states, []byte{fieldSeparator}) {
		for len(rest) > 0 {
			end := min(partialChunkBytes, len(rest))
			for end < len(rest) && rest[end] != elementSeparator {
				end++
			}
			start := len(dst)
			dst = append(append(dst, prefix...), separators[:i]...)
			dst = append(append(dst, rest[:end]...), separators[i:]...)
			dst = append(a.appendChecksum(dst, dst[start:]), '\n')
			rest = skipDelimiter(rest[end:])
		}
	}
	return dst
}

// splitPartial verifies the checksum of a partial, given without its newline, and returns its KEY and the rest.
func (a *Aggregate) splitPartial(line []byte) (key, states []byte, err error) {
	end, tab := len(line)-checksumBytes, bytes.IndexByte(line, '\t')
	if tab < 0 || tab >= end || !bytes.Equal(a.appendChecksum(make([]byte, 0, checksumBytes), line[:end]), line[end:]) {
		return nil, nil, errCorruptState
	}
	return line[:tab], line[tab+1 : end], nil
}

// appendStates appends the STATES of one group. In memory, a groupTable has a row for each group, and the row has a cell
// with the state of each column. Unless withAllValues is set, the states of distinct and collect are left empty.
func (t *groupTable) appendStates(dst []byte, row []stateCell, withAllValues bool) []byte {
	for i := range row {
		switch c, f := &row[i], t.columns[i].function; {
		case c.count == 0, f.storesAllValues() && !withAllValues:
		case f.hasCollectionState():
			dst = t.appendElements(dst, c, f)
		case f == funcCount:
			dst = strconv.AppendInt(dst, c.count, 10)
		case f == funcMean:
			dst = strconv.AppendInt(append(t.number(c).appendCanonical(dst), '/'), c.count, 10)
		case c.kind == textCell:
			dst = append(dst, t.text(c)...)
		default:
			dst = t.number(c).appendCanonical(dst)
		}
		dst = append(dst, fieldSeparator)
	}
	return dst
}

// appendElements appends the elements of a non-empty cell whose function f has a sequence of them.
func (t *groupTable) appendElements(dst []byte, c *stateCell, f aggregateFunc) []byte {
	switch {
	case f.storesAllValues():
		// Do not change the reverse order. A record may be processed again by a node of another release, which must produce the
		// same partials for it.
		for _, item := range slices.Backward(t.itemsOf(c)) {
			text, n := t.itemText(item), item.size // size is the value's number of occurrences
			if f == funcDistinct {
				n = 1
			}
			for range n {
				dst = append(append(dst, text...), elementSeparator)
			}
		}
	case f == funcQuantile:
		for _, e := range t.list(c) {
			dst = append(strconv.AppendInt(dst, e.ref, 10), '/') // for a quantile, ref holds BUCKET and size holds COUNT
			dst = append(strconv.AppendInt(dst, e.size, 10), elementSeparator)
		}
	default:
		for _, e := range t.list(c) {
			dst = append(append(dst, t.pairText(e)...), elementSeparator)
		}
	}
	return dst[:len(dst)-1]
}

// mergeStates decodes the output of appendStates, and merges it into row.
func (t *groupTable) mergeStates(row []stateCell, states []byte) error {
	for i := range row {
		col := &t.columns[i]
		for more := true; more; {
			end := indexSeparator(states)
			if end == len(states) {
				return errCorruptState
			}
			more = states[end] == elementSeparator
			if end > 0 || more {
				var s funcState
				if more && !col.function.hasCollectionState() || !s.parse(col.function, states[:end]) {
					return errCorruptState
				}
				t.merge(&row[i], col, &s)
			}
			states = states[end+1:]
		}
	}
	if len(states) > 0 {
		return errCorruptState
	}
	return nil
}

// indexSeparator returns the offset of the first fieldSeparator or elementSeparator, or len(states) if there is none.
// The two differ only in their lowest bit, which allows searching eight bytes at a time.
func indexSeparator(states []byte) int {
	const ones = 0x0101010101010101
	i := 0
	for ; i+wordBytes <= len(states); i += wordBytes {
		// Setting the lowest bit of each byte makes both separators equal fieldSeparator, and the XOR turns them into zero. The
		// next line finds the first zero byte.
		word := (binary.LittleEndian.Uint64(states[i:]) | ones) ^ (fieldSeparator * ones)
		if zeros := (word - ones) &^ word & (0x80 * ones); zeros != 0 {
			return i + bits.TrailingZeros64(zeros)/8
		}
	}
	for i < len(states) && states[i]|1 != fieldSeparator {
		i++
	}
	return i
}

// parse decodes into s either one element or, for a function without elements, a non-empty state.
func (s *funcState) parse(f aggregateFunc, text []byte) (ok bool) {
	s.count = 1
	if f.storesAllValues() || f.storesPairs() {
		s.text = text
		return len(text) > 0 && (f.storesAllValues() || bytes.IndexByte(text, pairSeparator) > 0)
	}
	if f == funcCount || f == funcMean || f == funcQuantile {
		slash := bytes.LastIndexByte(text, '/')
		n, ok := parseDecimal(text[slash+1:], maxSumDigits)
		// A count must be a positive integer. The decimal n holds its digits in n.small, and its number of decimal places in
		// n.scale. Only the state of count has no slash.
		if s.count = n.small; !ok || n.scale > 0 || n.small <= 0 || (slash < 0) != (f == funcCount) {
			return false
		}
		if f == funcCount {
			return true
		}
		text = text[:slash]
	} else if f != funcSum && isString(text) {
		s.text = text
		return true
	}
	s.number, ok = parseDecimal(text, maxSumDigits)
	return ok
}
