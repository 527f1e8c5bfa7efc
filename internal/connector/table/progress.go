package table

import (
	"encoding/json"
	"fmt"
	"strings"

	"weir/internal/connector/store"
	"weir/stream"
)

// progress keeps what a sink has seen, in the transaction that writes the rows. Without it, a table would take a record's second result
// after the death of the sink, since that has another ID. With upsert, a record that comes again would also overwrite the row of a later one.
type progress struct {
	role    string
	kept    bool // false: the sink may not use the table
	upserts bool // Otherwise the unique key skips the rows of a partly refused block that comes again.
}

// CreateProgress is the text that makes the table of progress. ofBytes is the type of a column of bytes.
func CreateProgress(ofBytes string) string {
	return `CREATE TABLE IF NOT EXISTS weir_seen (sink TEXT NOT NULL, source TEXT NOT NULL, seen ` + ofBytes + ` NOT NULL, PRIMARY KEY (sink, source))`
}

func (p *progress) read(tx Transaction, source uint64) ([]byte, error) {
	if !p.kept {
		return nil, nil
	}
	return tx.Query(`SELECT seen FROM weir_seen WHERE sink = $1 AND source = $2`, p.role, store.HexSource(source))
}

func (p *progress) save(tx Transaction, seen stream.Seen) (err error) {
	if !p.kept || len(seen.Bytes) == 0 {
		return nil
	}
	var before []byte
	if !seen.Whole {
		if before, err = p.read(tx, seen.Source); err != nil {
			return err
		}
	}
	return p.put(tx, store.HexSource(seen.Source), append(before, seen.Bytes...))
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
