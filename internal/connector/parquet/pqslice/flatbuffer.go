package pqslice

// This file reads and writes the subset of FlatBuffers that an Arrow schema uses. A buffer holds tables. A table starts
// with the distance back to its vtable, which lists the offset of each field, or 0 for an absent one. A field is a scalar,
// or the distance forward to a string, a table or a vector of tables.

import (
	"encoding/binary"

	"weir/internal/connector/parquet/coltype"
)

// flatTable is a table in a buffer. Its methods panic if an offset is outside the buffer, so callers defer RecoverAsError.
type flatTable struct {
	buffer *flatReader
	start  int // 0 for an absent table, all of whose fields are absent
}

type flatReader struct {
	data []byte
	// unreadBytes is reduced for each string and vector. It ends the reading of a buffer whose tables share their children.
	unreadBytes int
}

func rootFlatTable(data []byte) flatTable {
	r := &flatReader{data: data, unreadBytes: 2 * len(data)}
	return flatTable{r, r.follow(0)}
}

func (r *flatReader) uint32At(offset int) int {
	return int(binary.LittleEndian.Uint32(r.data[offset:]))
}
func (r *flatReader) uint16At(offset int) int {
	return int(binary.LittleEndian.Uint16(r.data[offset:]))
}
func (r *flatReader) follow(offset int) int { return offset + r.uint32At(offset) }

// sequenceAt returns the start and the length of the string or vector to which the field at offset refers.
func (r *flatReader) sequenceAt(offset, itemBytes int) (start, length int) {
	if offset == 0 {
		return 0, 0
	}
	start = r.follow(offset)
	length = r.uint32At(start)
	if r.unreadBytes -= length * itemBytes; r.unreadBytes < 0 {
		panic("the buffer has more content than bytes")
	}
	return start + 4, length
}

// offsetOf returns where a field is in the buffer, or 0 if it is absent.
func (t flatTable) offsetOf(field int) int {
	if t.start == 0 {
		return 0
	}
	vtable := t.start - int(int32(t.buffer.uint32At(t.start)))
	if entry := 4 + 2*field; entry < t.buffer.uint16At(vtable) && t.buffer.uint16At(vtable+entry) != 0 {
		return t.start + t.buffer.uint16At(vtable+entry)
	}
	return 0
}

// scalar returns a field of at most four bytes.
func (t flatTable) scalar(field, size int, ifAbsent int32) int32 {
	offset := t.offsetOf(field)
	if offset == 0 {
		return ifAbsent
	}
	var value [4]byte
	copy(value[:], t.buffer.data[offset:offset+size])
	return int32(binary.LittleEndian.Uint32(value[:]))
}

func (t flatTable) text(field int) string {
	start, length := t.buffer.sequenceAt(t.offsetOf(field), 1)
	return string(t.buffer.data[start : start+length])
}

func (t flatTable) table(field int) flatTable {
	if offset := t.offsetOf(field); offset != 0 {
		return flatTable{t.buffer, t.buffer.follow(offset)}
	}
	return flatTable{t.buffer, 0}
}

func (t flatTable) tables(field int) (tables []flatTable) {
	start, length := t.buffer.sequenceAt(t.offsetOf(field), 4)
	for i := range length {
		tables = append(tables, flatTable{t.buffer, t.buffer.follow(start + 4*i)})
	}
	return tables
}

// flatFields is a table that is to be written. Each field is nil, an int64, a string, a flatFields or a []flatFields. An
// int64 stands for a scalar of any size, since a little-endian number starts with its narrower forms.
type flatFields []any

// encodeFlatBuffer returns a buffer whose length is a multiple of eight.
func encodeFlatBuffer(root flatFields) []byte {
	return padTo(appendFlatValue(make([]byte, 4), 0, root), 8)
}

func padTo(b []byte, alignment int) []byte { return append(b, make([]byte, -len(b)&(alignment-1))...) }

// appendFlatValue appends a string, a vector or a table, and stores the distance to it at the offset referrer.
func appendFlatValue(b []byte, referrer int, value any) []byte {
	b = padTo(b, 4)
	start := len(b)
	switch value := value.(type) {
	case string:
		b = append(coltype.AppendLengthPrefixed(b, []byte(value)), 0)
	case []flatFields:
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(value))), make([]byte, 4*len(value))...)
		for i, table := range value {
			b = appendFlatValue(b, start+4+4*i, table)
		}
	case flatFields:
		b, start = appendFlatTable(b, value)
	}
	binary.LittleEndian.PutUint32(b[referrer:], uint32(start-referrer))
	return b
}

// appendFlatTable appends a vtable and its table, and returns where the table starts. Each field gets eight aligned bytes.
func appendFlatTable(b []byte, fields flatFields) (_ []byte, start int) {
	const slotBytes = 8
	vtable, tableBytes := len(b), slotBytes*(1+len(fields))
	b = binary.LittleEndian.AppendUint16(b, uint16(4+2*len(fields)))
	b = binary.LittleEndian.AppendUint16(b, uint16(tableBytes))
	for i, field := range fields {
		offset := slotBytes * (1 + i)
		if field == nil {
			offset = 0
		}
		b = binary.LittleEndian.AppendUint16(b, uint16(offset))
	}
	b = padTo(b, slotBytes)
	start = len(b)
	b = append(b, make([]byte, tableBytes)...)
	binary.LittleEndian.PutUint32(b[start:], uint32(start-vtable))
	for i, field := range fields {
		slot := start + slotBytes*(1+i)
		if scalar, ok := field.(int64); ok {
			binary.LittleEndian.PutUint64(b[slot:], uint64(scalar))
		} else if field != nil {
			b = appendFlatValue(b, slot, field)
		}
	}
	return b, start
}
