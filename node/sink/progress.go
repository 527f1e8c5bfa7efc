package sink

import (
	"context"

	"weir/stream"
)

// progress keeps what a sink with upsert has seen, in the transaction that writes the rows. Without it, a record that comes
// again after the death of the sink would overwrite the row of a later one.
type progress struct {
	role string
	kept bool // false: the sink does not upsert, or may not use the table
}

// createProgress is the text that makes the table of progress. ofBytes is the type of a column of bytes.
func createProgress(ofBytes string) string {
	return `CREATE TABLE IF NOT EXISTS weir_seen (sink TEXT NOT NULL, source TEXT NOT NULL, seen ` + ofBytes + ` NOT NULL, PRIMARY KEY (sink, source))`
}

func (p *progress) read(tx transaction, source uint64) ([]byte, error) {
	if !p.kept {
		return nil, nil
	}
	return tx.query(`SELECT seen FROM weir_seen WHERE sink = $1 AND source = $2`, p.role, hexSource(source))
}

func (p *progress) load(ctx context.Context, t table, source uint64) (seen []byte, err error) {
	err = t.transact(ctx, false, func(tx transaction) (err error) {
		seen, err = p.read(tx, source)
		return err
	})
	return seen, err
}

func (p *progress) save(tx transaction, seen stream.Seen) (err error) {
	if !p.kept || len(seen.Bytes) == 0 {
		return nil
	}
	var before []byte
	if !seen.Whole {
		if before, err = p.read(tx, seen.Source); err != nil {
			return err
		}
	}
	_, err = tx.query(`INSERT INTO weir_seen VALUES ($1, $2, $3) ON CONFLICT (sink, source) DO UPDATE SET seen = excluded.seen`,
		p.role, hexSource(seen.Source), append(before, seen.Bytes...))
	return err
}
