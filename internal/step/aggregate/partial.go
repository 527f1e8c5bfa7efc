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

// A partial is the line KEY \t STATES CHECKSUM.
//
// KEY is the canonical JSON of each field of By with a separator between them, or noKey. STATES has, for each field of
// Into, its state and a separator. A state is empty if it has seen no value. Otherwise it is a count, a number, a JSON
// string, or SUM/COUNT for a mean. CHECKSUM is the CRC-32C of all before it, in hexadecimal.
//
// The state of the other functions is a sequence of elements. An element is BUCKET/COUNT for quantile, JSON for collect, and a rank
// with JSON for top, min_by and max_by. For distinct it is canonical JSON, or the rank of an array or object.
//
// With a window, the number of the pane and a separator stand before STATES. So all panes of a group go to the same node.
const (
	separator        = 0x1f // JSON has no such byte
	elementSeparator = 0x1e
	pairSeparator    = 0x1d
	noKey            = "*" // an empty key might be taken for a missing one
	checksumBytes    = 8
)

// valueBytesMax is the longest key, and the longest value that a function keeps, as JSON. It bounds the memory of a merge,
// which has one group of each run at hand.
const valueBytesMax = 64 << 10

// pieceBytes is the length of states beyond which a group gets several partials, so that each fits in a record.
const pieceBytes = 32 << 10

// elementBytesMax is more than the length of any element. A rank has at most four bytes for each byte of its JSON.
const elementBytesMax = 5 * valueBytesMax

var errDamaged = errors.New("it is damaged, or was made for another aggregate")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (a *Aggregate) appendChecksum(dst, of []byte) []byte {
	var sum [4]byte
	binary.BigEndian.PutUint32(sum[:], crc32.Update(a.shape, castagnoli, of))
	return hex.AppendEncode(dst, sum[:])
}

// appendPartials appends a partial for each group of t.
func (a *Aggregate) appendPartials(dst []byte, t *table) []byte {
	for group := range t.groups() {
		start := len(dst)
		pane, key := a.cutPane(t.key(group))
		dst = append(append(dst, key...), '\t')
		if a.grid != nil {
			dst = append(strconv.AppendInt(dst, pane, 10), separator)
		}
		prefix := len(dst) - start
		dst = t.appendStates(dst, t.row(group), true)
		if a.lists && len(dst)-start-prefix > pieceBytes {
			t.states = append(t.states[:0], dst[start:]...)
			dst = a.appendPieces(dst[:start], t.states[:prefix], t.states[prefix:])
		} else {
			dst = append(a.appendChecksum(dst, dst[start:]), '\n')
		}
	}
	return dst
}

// appendPieces divides states among partials. Each begins with prefix, and has a part of one state.
func (a *Aggregate) appendPieces(dst, prefix, states []byte) []byte {
	separators := bytes.Repeat([]byte{separator}, len(a.into))
	for i, rest := range bytes.Split(states, []byte{separator}) {
		for len(rest) > 0 {
			end := min(pieceBytes, len(rest))
			for end < len(rest) && rest[end] != elementSeparator {
				end++
			}
			start := len(dst)
			dst = append(append(dst, prefix...), separators[:i]...)
			dst = append(append(dst, rest[:end]...), separators[i:]...)
			dst = append(a.appendChecksum(dst, dst[start:]), '\n')
			rest = skipByte(rest[end:])
		}
	}
	return dst
}

// splitPartial checks a partial, which has no newline.
func (a *Aggregate) splitPartial(line []byte) (key, states []byte, err error) {
	end, tab := len(line)-checksumBytes, bytes.IndexByte(line, '\t')
	if tab < 0 || tab >= end || !bytes.Equal(a.appendChecksum(make([]byte, 0, checksumBytes), line[:end]), line[end:]) {
		return nil, nil, errDamaged
	}
	return line[:tab], line[tab+1 : end], nil
}

func (t *table) appendStates(dst []byte, row []cell, withItems bool) []byte {
	for i := range row {
		switch c, f := &row[i], t.columns[i].function; {
		case c.count == 0, f.hasItems() && !withItems:
		case f.hasElements():
			dst = t.appendElements(dst, c, f)
		case f == count:
			dst = strconv.AppendInt(dst, c.count, 10)
		case f == mean:
			dst = strconv.AppendInt(append(t.number(c).append(dst), '/'), c.count, 10)
		case c.kind == textCell:
			dst = append(dst, t.text(c)...)
		default:
			dst = t.number(c).append(dst)
		}
		dst = append(dst, separator)
	}
	return dst
}

// appendElements appends the list or the items of a cell that is not empty.
func (t *table) appendElements(dst []byte, c *cell, f function) []byte {
	switch {
	case f.hasItems():
		for _, item := range slices.Backward(t.itemsOf(c)) { // All releases make the same partials of a record.
			text, n := t.item(item), item.size
			if f == distinct {
				n = 1
			}
			for range n {
				dst = append(append(dst, text...), elementSeparator)
			}
		}
	case f == quantile:
		for _, e := range t.list(c) {
			dst = append(strconv.AppendInt(dst, e.at, 10), '/')
			dst = append(strconv.AppendInt(dst, e.size, 10), elementSeparator)
		}
	default:
		for _, e := range t.list(c) {
			dst = append(append(dst, t.pair(e)...), elementSeparator)
		}
	}
	return dst[:len(dst)-1]
}

// mergeStates adds what appendStates wrote to a row.
func (t *table) mergeStates(row []cell, states []byte) error {
	for i := range row {
		of := &t.columns[i]
		for more := true; more; {
			end := stateEnd(states)
			if end == len(states) {
				return errDamaged
			}
			more = states[end] == elementSeparator
			if end > 0 || more {
				var s state
				if more && !of.function.hasElements() || !s.parse(of.function, states[:end]) {
					return errDamaged
				}
				t.merge(&row[i], of, &s)
			}
			states = states[end+1:]
		}
	}
	if len(states) > 0 {
		return errDamaged
	}
	return nil
}

// stateEnd returns the offset of the first separator or elementSeparator, or the length of states. The two differ only in their lowest
// bit, so it looks at eight bytes at once.
func stateEnd(states []byte) int {
	const ones = 0x0101010101010101
	i := 0
	for ; i+wordBytes <= len(states); i += wordBytes {
		word := (binary.LittleEndian.Uint64(states[i:]) | ones) ^ (separator * ones)
		if zeros := (word - ones) &^ word & (0x80 * ones); zeros != 0 {
			return i + bits.TrailingZeros64(zeros)/8
		}
	}
	for i < len(states) && states[i]|1 != separator {
		i++
	}
	return i
}

// parse reads an element, or a state that has none and is not empty.
func (s *state) parse(f function, text []byte) (ok bool) {
	s.count = 1
	if f.hasItems() || f.hasPairs() {
		s.text = text
		return len(text) > 0 && (f.hasItems() || bytes.IndexByte(text, pairSeparator) > 0)
	}
	if f == count || f == mean || f == quantile {
		slash := bytes.LastIndexByte(text, '/')
		n, ok := parseDecimal(text[slash+1:], sumDigitsMax)
		if s.count = n.small; !ok || n.scale > 0 || n.small <= 0 || (slash < 0) != (f == count) {
			return false
		}
		if f == count {
			return true
		}
		text = text[:slash]
	} else if f != sum && isString(text) {
		s.text = text
		return true
	}
	s.number, ok = parseDecimal(text, sumDigitsMax)
	return ok
}
