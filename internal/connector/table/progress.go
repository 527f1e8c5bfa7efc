package table

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"weir/internal/connector/store"
	"weir/stream"
)

// seenRowFull is the size from which a source's progress continues in a further row. An append rewrites a row, and behind a slow record
// the progress grows to megabytes.
const seenRowFull = 16 << 10

// progress keeps what a sink has seen, in the transaction that writes the rows. Without it, a table would take a record's second result
// after the death of the sink, since that has another ID. With upsert, a record that comes again would also overwrite the row of a later one.
type progress struct {
	role    string
	kept    bool // false: the sink may not use the table
	upserts bool // Otherwise the unique key skips the rows of a partly refused block that comes again.

	fullRows map[uint64]int // It says by source how many rows were full at the last append.
}

// CreateDedupTableSQL is the text that makes the table of progress. ofBytes is the type of a column of bytes.
func CreateDedupTableSQL(ofBytes string) string {
	return `CREATE TABLE IF NOT EXISTS weir_seen (sink TEXT NOT NULL, source TEXT NOT NULL, seen ` + ofBytes + ` NOT NULL, PRIMARY KEY (sink, source))`
}

// rowKey returns the value of the column source for a row of a source's chain. The first row has the number 0.
func rowKey(source uint64, row int) string {
	if row == 0 {
		return store.HexSource(source)
	}
	return fmt.Sprintf("%s+%d", store.HexSource(source), row)
}

func (p *progress) read(tx Transaction, source uint64) (seen []byte, err error) {
	for row := 0; p.kept; row++ {
		part, err := p.get(tx, rowKey(source, row))
		if seen = append(seen, part...); err != nil || len(part) < seenRowFull {
			return seen, err
		}
	}
	return nil, nil
}

func (p *progress) save(tx Transaction, seen stream.Seen) (err error) {
	if !p.kept || len(seen.Bytes) == 0 {
		return nil
	}
	var before []byte
	if seen.Whole {
		delete(p.fullRows, seen.Source)
	} else if before, err = p.readLast(tx, seen.Source); err != nil {
		return err
	}
	row, value := p.fullRows[seen.Source], append(before, seen.Bytes...)
	if err := p.put(tx, rowKey(seen.Source, row), value); err != nil || len(value) < seenRowFull {
		return err
	}
	// The next row is part of the chain from now on, and may be left from a longer one.
	_, err = tx.Query(`UPDATE weir_seen SET seen = '' WHERE sink = $1 AND source = $2`, p.role, rowKey(seen.Source, row+1))
	return err
}

// readLast returns the last row of a source's chain, and counts the full ones before it.
func (p *progress) readLast(tx Transaction, source uint64) ([]byte, error) {
	if err := p.checkFullRows(tx, source); err != nil {
		return nil, err
	}
	for {
		part, err := p.get(tx, rowKey(source, p.fullRows[source]))
		if err != nil || len(part) < seenRowFull {
			return part, err
		}
		p.fullRows[source]++
	}
}

// checkFullRows forgets the count of a source unless that many rows are still full. Another node may have begun the chain anew.
func (p *progress) checkFullRows(tx Transaction, source uint64) error {
	keys := make([]string, p.fullRows[source])
	if len(keys) == 0 {
		return nil
	}
	for row := range keys {
		keys[row] = "'" + rowKey(source, row) + "'"
	}
	full, err := tx.Query(fmt.Sprintf(`SELECT CAST(count(*) AS TEXT) FROM weir_seen WHERE sink = $1 AND source IN (%s) AND length(seen) >= %d`,
		strings.Join(keys, ", "), seenRowFull), p.role)
	if string(full) != strconv.Itoa(len(keys)) {
		delete(p.fullRows, source)
	}
	return err
}

func (p *progress) get(tx Transaction, key string) ([]byte, error) {
	return tx.Query(`SELECT seen FROM weir_seen WHERE sink = $1 AND source = $2`, p.role, key)
}

func (p *progress) put(tx Transaction, key string, value []byte) error {
	_, err := tx.Query(`INSERT INTO weir_seen VALUES ($1, $2, $3) ON CONFLICT (sink, source) DO UPDATE SET seen = excluded.seen`, p.role, key, value)
	return err
}

// saveRefusal notes that a block is written but for some lines. The block cannot count as seen: if it comes again, these
// lines have yet to become dead letters.
func (p *progress) saveRefusal(tx Transaction, block *stream.Record, refused refusal) error {
	if !p.kept || !p.upserts {
		return nil
	}
	text, _ := json.Marshal(refused) // texts and numbers
	return p.put(tx, store.HexID(block.ID), text)
}

// refusalOf returns what saveRefusal noted of any of the records.
func (p *progress) refusalOf(tx Transaction, rs []stream.Record) (refused refusal, err error) {
	if !p.kept || !p.upserts {
		return refused, nil
	}
	var ids []string
	for i := range rs {
		if isBlock(&rs[i]) {
			ids = append(ids, "'"+store.HexID(rs[i].ID)+"'")
		}
	}
	if len(ids) == 0 {
		return refused, nil
	}
	text, err := tx.Query(`SELECT seen FROM weir_seen WHERE sink = $1 AND source IN (`+strings.Join(ids, ", ")+`) LIMIT 1`, p.role)
	if err != nil || text == nil {
		return refused, err
	}
	if err := json.Unmarshal(text, &refused); err != nil {
		return refused, &stream.ConfigError{Err: fmt.Errorf("a row of the table weir_seen cannot be read: %w", err)}
	}
	return refused, nil
}
