package postgres

// A position in a table. Pure.

import (
	"encoding/binary"
	"strings"

	"weir/internal/base/varint"
)

// keyBytesMax is the most that the values of a key may have together. A position has three keys, and 4 KiB at most.
const keyBytesMax = 1300

// key is the values of some columns as the server prints them. Each ends with a zero byte, which no text of Postgres has.
type key string

func keyOf(values []string) key { return key(strings.Join(values, "\x00") + "\x00") }

func (k key) values() []string { return strings.Split(strings.TrimSuffix(string(k), "\x00"), "\x00") }

// bound is where a round ends. The zero value is before all rows.
type bound struct {
	key key   // the greatest that the table had; with layout.ties only its first column
	xid int64 // no transaction from this one on had ended by then
}

// mark says which rows have been read: all up to from, and those up to to whose key is not greater than after.
type mark struct {
	how      uint32 // a hash of the key's columns
	files    int64  // a hash of the table's files
	from, to bound  // to is zero between two rounds
	after    key    // "": no row of the round

	// Release 0.3.0 ignores these fields, and they are zero in its positions.
	identity int64 // a hash of the table's OID and the key's collations
	journal  int64 // the ID of the journal that has the next records; 0: there is none
	number   int64 // of the next record in its generation
}

const markVersion = 't'

func (m mark) atStart() bool { return m.from.key == "" && m.after == "" }

func (m mark) append(b []byte) []byte {
	b = append(b, markVersion)
	for _, n := range [...]int64{int64(m.how), m.files, m.from.xid, m.to.xid} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	for _, k := range [...]key{m.from.key, m.to.key, m.after} {
		b = varint.AppendBytes(b, k)
	}
	for _, n := range [...]int64{m.identity, m.journal, m.number} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

// parseMark reads a position. The zero mark stands for one that is empty, cut short or of another kind.
func parseMark(b []byte) (m mark) {
	if len(b) == 0 || b[0] != markVersion {
		return mark{}
	}
	r := varint.Reader{Rest: b[1:]}
	m.how, m.files, m.from.xid, m.to.xid = uint32(r.Uvarint()), int64(r.Uvarint()), int64(r.Uvarint()), int64(r.Uvarint())
	m.from.key, m.to.key, m.after = key(r.Bytes()), key(r.Bytes()), key(r.Bytes())
	if len(r.Rest) > 0 {
		m.identity = int64(r.Uvarint())
		m.journal = int64(r.Uvarint())
		m.number = int64(r.Uvarint())
	}
	if r.Short {
		return mark{}
	}
	return m
}
