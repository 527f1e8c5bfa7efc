package table

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"weir/internal/connector/store"
	"weir/stream"
)

// fullDedupRowBytes is the size at which a row of the table weir_seen is full, and the dedup set continues in another
// row. This bounds the cost of an append, which rewrites an entire row. The set can grow to megabytes while one slow
// record is unacked and holds back the low-water mark.
const fullDedupRowBytes = 16 << 10

// dedupStore persists a sink's dedup set (the IDs of the records that it has already written) in the table weir_seen,
// in the same transaction that writes the records to the user's table. The unique key of the user's table is not enough
// to drop duplicates after a restart, for two reasons:
//
//   - A record that is processed again upstream may produce a different result. A record's ID covers its body, so the
//     second result has a new ID, and the unique key would not catch it.
//   - With "upsert", which updates existing rows by key, a redelivered record would overwrite the row of a later one.
//
// There is one set for each source (the reader of one tap partition), which a uint64 identifies. A set is stored as a
// chain of rows in weir_seen, which ends with the first row that is not full.
type dedupStore struct {
	role    string // "pipeline/role"; the value of the column sink
	enabled bool   // false if the sink lacks the privileges for weir_seen
	// isUpsert is set if the sink updates existing rows by key. Such a sink must not write the same block twice, which
	// saveRejectedLines helps to prevent. A sink that only inserts may do so, because the unique key skips existing rows.
	isUpsert bool

	// fullRowCounts caches, for each source, how many rows of its chain were full at the last append.
	fullRowCounts map[uint64]int
}

// CreateDedupTableSQL returns the statement that creates weir_seen. bytesType is the database's type for binary data.
func CreateDedupTableSQL(bytesType string) string {
	return `CREATE TABLE IF NOT EXISTS weir_seen (sink TEXT NOT NULL, source TEXT NOT NULL, seen ` + bytesType + ` NOT NULL, PRIMARY KEY (sink, source))`
}

// dedupRowKey returns the value of the column source for one row of a source's chain. Rows are numbered from 0.
func dedupRowKey(source uint64, row int) string {
	if row == 0 {
		return store.HexSource(source)
	}
	return fmt.Sprintf("%s+%d", store.HexSource(source), row)
}

// load returns the stored dedup set of a source, by concatenating the rows of its chain.
func (d *dedupStore) load(tx Transaction, source uint64) (encodedSet []byte, err error) {
	for row := 0; d.enabled; row++ {
		rowBytes, err := d.get(tx, dedupRowKey(source, row))
		if encodedSet = append(encodedSet, rowBytes...); err != nil || len(rowBytes) < fullDedupRowBytes {
			return encodedSet, err
		}
	}
	return nil, nil
}

// save appends an update of the dedup set to the chain of its source. If update.Whole is set, the update is a complete
// snapshot, and replaces the chain instead.
func (d *dedupStore) save(tx Transaction, update stream.Seen) (err error) {
	if !d.enabled || len(update.Bytes) == 0 {
		return nil
	}
	var lastRow []byte
	if update.Whole {
		delete(d.fullRowCounts, update.Source)
	} else if lastRow, err = d.readLastRow(tx, update.Source); err != nil {
		return err
	}
	row, value := d.fullRowCounts[update.Source], append(lastRow, update.Bytes...)
	if err := d.put(tx, dedupRowKey(update.Source, row), value); err != nil || len(value) < fullDedupRowBytes {
		return err
	}
	// This row is full, so load will read the next one too. Clear that row, since it may still hold data from before a
	// snapshot shortened the chain.
	_, err = tx.Query(`UPDATE weir_seen SET seen = '' WHERE sink = $1 AND source = $2`, d.role, dedupRowKey(update.Source, row+1))
	return err
}

// readLastRow returns the last row of a source's chain, and updates the count of the full rows before it.
func (d *dedupStore) readLastRow(tx Transaction, source uint64) ([]byte, error) {
	if err := d.dropStaleFullRowCount(tx, source); err != nil {
		return nil, err
	}
	for {
		rowBytes, err := d.get(tx, dedupRowKey(source, d.fullRowCounts[source]))
		if err != nil || len(rowBytes) < fullDedupRowBytes {
			return rowBytes, err
		}
		d.fullRowCounts[source]++
	}
}

// dropStaleFullRowCount discards the cached count of a source unless that many rows are still full. Another node may
// have replaced the chain with a shorter snapshot in the meantime.
func (d *dedupStore) dropStaleFullRowCount(tx Transaction, source uint64) error {
	keys := make([]string, d.fullRowCounts[source])
	if len(keys) == 0 {
		return nil
	}
	for row := range keys {
		keys[row] = "'" + dedupRowKey(source, row) + "'"
	}
	full, err := tx.Query(fmt.Sprintf(`SELECT CAST(count(*) AS TEXT) FROM weir_seen WHERE sink = $1 AND source IN (%s) AND length(seen) >= %d`,
		strings.Join(keys, ", "), fullDedupRowBytes), d.role)
	if string(full) != strconv.Itoa(len(keys)) {
		delete(d.fullRowCounts, source)
	}
	return err
}

func (d *dedupStore) get(tx Transaction, key string) ([]byte, error) {
	return tx.Query(`SELECT seen FROM weir_seen WHERE sink = $1 AND source = $2`, d.role, key)
}

func (d *dedupStore) put(tx Transaction, key string, value []byte) error {
	_, err := tx.Query(`INSERT INTO weir_seen VALUES ($1, $2, $3) ON CONFLICT (sink, source) DO UPDATE SET seen = excluded.seen`, d.role, key, value)
	return err
}

// saveRejectedLines records that a block (a record of several lines) was written, except for some lines that the
// database rejected. If the block is delivered again, the sink then only reports those lines again, and writes nothing.
// The dedup set cannot serve for this: it would drop the entire block, and the rejected lines might never become dead
// letters. The entry is an extra row of weir_seen, whose column "source" holds the block's ID.
func (d *dedupStore) saveRejectedLines(tx Transaction, block *stream.Record, rejected rejectedLines) error {
	if !d.enabled || !d.isUpsert {
		return nil
	}
	text, _ := json.Marshal(rejected) // strings and numbers always marshal
	return d.put(tx, store.HexID(block.ID), text)
}

// loadRejectedLines looks for a block among records for which saveRejectedLines has stored an entry. It returns the
// rejected lines of one such block, or none if there is no entry.
func (d *dedupStore) loadRejectedLines(tx Transaction, records []stream.Record) (rejected rejectedLines, err error) {
	if !d.enabled || !d.isUpsert {
		return rejected, nil
	}
	var ids []string
	for i := range records {
		if isBlock(&records[i]) {
			ids = append(ids, "'"+store.HexID(records[i].ID)+"'")
		}
	}
	if len(ids) == 0 {
		return rejected, nil
	}
	text, err := tx.Query(`SELECT seen FROM weir_seen WHERE sink = $1 AND source IN (`+strings.Join(ids, ", ")+`) LIMIT 1`, d.role)
	if err != nil || text == nil {
		return rejected, err
	}
	if err := json.Unmarshal(text, &rejected); err != nil {
		return rejected, &stream.ConfigError{Err: fmt.Errorf("a row of the table weir_seen cannot be read: %w", err)}
	}
	return rejected, nil
}
