package aggregate

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"strconv"
)

// A partial is the line KEY \t STATES CHECKSUM.
//
// KEY is the canonical JSON of each field of By with a separator between them, or noKey. STATES has, for each field of
// Into, its state and a separator. A state is empty if it has seen no value. Otherwise it is a count, a number, a JSON
// string, or SUM/COUNT for a mean. CHECKSUM is the CRC-32C of all before it, in hexadecimal.
const (
	separator     = 0x1f // JSON has no such byte
	noKey         = "*"  // an empty key might be taken for a missing one
	checksumBytes = 8
)

// valueBytesMax is the longest key, and the longest string of min and max, as JSON. It bounds the memory of a merge, which
// has one group of each run at hand.
const valueBytesMax = 64 << 10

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
		dst = t.appendStates(append(append(dst, t.key(group)...), '\t'), t.row(group))
		dst = append(a.appendChecksum(dst, dst[start:]), '\n')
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

func (t *table) appendStates(dst []byte, row []cell) []byte {
	for i := range row {
		switch c, f := &row[i], t.columns[i].function; {
		case c.count == 0:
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

// mergeStates adds what appendStates wrote to a row.
func (t *table) mergeStates(row []cell, states []byte) error {
	for i := range row {
		end := bytes.IndexByte(states, separator)
		var s state
		if end < 0 || end > 0 && !s.parse(t.columns[i].function, states[:end]) {
			return errDamaged
		}
		t.merge(&row[i], t.columns[i].function, &s)
		states = states[end+1:]
	}
	if len(states) > 0 {
		return errDamaged
	}
	return nil
}

// parse reads a state that is not empty.
func (s *state) parse(f function, text []byte) (ok bool) {
	s.count = 1
	if f == count || f == mean {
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
