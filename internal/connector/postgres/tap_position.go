package postgres

// This file defines the position of a table tap, and its stored encoding. It does no I/O. A table tap polls a Postgres
// table for new rows, and reads them in the order of some of its columns, the sort key.

import (
	"encoding/binary"
	"strings"

	"weir/internal/base/varint"
)

// maxKeyBytes limits the size of a rowKey. A position contains three keys, and must fit into 4 KiB.
const maxKeyBytes = 1300

// rowKey holds the values of a row's sort key columns, as the server prints them. Each value is terminated by a
// zero byte, which Postgres text cannot contain.
type rowKey string

func newRowKey(values []string) rowKey { return rowKey(strings.Join(values, "\x00") + "\x00") }

func (k rowKey) values() []string {
	return strings.Split(strings.TrimSuffix(string(k), "\x00"), "\x00")
}

// roundBound is the upper limit of a round. The tap reads a table in rounds, and each round covers the rows up to
// the greatest key that the table had when the round started. The zero value sorts before all rows.
type roundBound struct {
	// key is that greatest key.
	//
	// In some tables, a row that is inserted later may have the same value in the first key column, such as a timestamp, and
	// yet sort before that greatest key. For those tables, key holds only the first column. A row with exactly that value
	// is within the bound if the ID of the transaction that wrote it is below xmax.
	key rowKey
	// xmax is the xmax of the snapshot that saw the key: no transaction with this ID or a higher one had finished.
	xmax int64
}

// tablePosition records which rows have been read. Earlier rounds have read all rows up to lower. The current round
// covers the rows between lower and upper, and has read them in order as far as lastKey.
type tablePosition struct {
	keyColumnsHash uint32     // identifies the sort key columns that the keys below belong to
	filenodeHash   int64      // hash of the table's data files, which changes when it is truncated or rewritten
	lower, upper   roundBound // bounds of the previous and the current round; upper is zero between rounds
	lastKey        rowKey     // empty if no row of the current round has been read

	// Release 0.3.0 ignores the following fields, and they are zero in the positions that it wrote.
	identityHash int64 // hash of the table's OID and the sort key's collations, to detect that either has changed
	journalID    int64 // ID of the on-disk journal from which the next records are resent after a crash; 0 if there is none
	nextRecord   int64 // number of the next record; the numbering restarts with each journal

	// rowCount is the number of rows up to the latest bound when its round began. It is 0, and not stored, unless the tap
	// has a Config.TotalRole.
	rowCount int64
}

// tablePositionTag is the first byte of an encoded tablePosition.
const tablePositionTag = 't'

func (p tablePosition) isAtStart() bool { return p.lower.key == "" && p.lastKey == "" }

func (p tablePosition) appendTo(b []byte) []byte {
	b = append(b, tablePositionTag)
	for _, n := range [...]int64{int64(p.keyColumnsHash), p.filenodeHash, p.lower.xmax, p.upper.xmax} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	for _, k := range [...]rowKey{p.lower.key, p.upper.key, p.lastKey} {
		b = varint.AppendBytes(b, k)
	}
	for _, n := range [...]int64{p.identityHash, p.journalID, p.nextRecord} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	if p.rowCount > 0 {
		b = binary.AppendUvarint(b, uint64(p.rowCount))
	}
	return b
}

// parseTablePosition decodes a position. It returns the zero value if b is empty, truncated or of another kind.
func parseTablePosition(b []byte) (p tablePosition) {
	if len(b) == 0 || b[0] != tablePositionTag {
		return tablePosition{}
	}
	r := varint.Reader{Rest: b[1:]}
	p.keyColumnsHash, p.filenodeHash, p.lower.xmax, p.upper.xmax = uint32(r.Uvarint()), int64(r.Uvarint()), int64(r.Uvarint()), int64(r.Uvarint())
	p.lower.key, p.upper.key, p.lastKey = rowKey(r.Bytes()), rowKey(r.Bytes()), rowKey(r.Bytes())
	if len(r.Rest) > 0 { // a position of release 0.3.0 ends here
		p.identityHash = int64(r.Uvarint())
		p.journalID = int64(r.Uvarint())
		p.nextRecord = int64(r.Uvarint())
	}
	if len(r.Rest) > 0 {
		p.rowCount = int64(r.Uvarint())
	}
	if r.Short { // the input was truncated or malformed
		return tablePosition{}
	}
	return p
}
