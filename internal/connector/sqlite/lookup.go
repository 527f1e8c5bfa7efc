package sqlite

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"modernc.org/sqlite"

	"weir/internal/base/colname"
	"weir/internal/connector"
	"weir/internal/connector/store"
	"weir/stream"
)

// Lookup fetches the rows of a table by the values of one column. The lookup step uses it to add columns of a
// database to its records. It opens the file for each query, so it notices when the file is replaced.
type Lookup struct{ path, table, column string }

// OpenLookup implements sqliteconfig.Driver. It checks that the table and the column exist, unless the database is locked.
func (Driver) OpenLookup(path, table, column string) (connector.LookupTable, error) {
	path, err := filepath.Abs(path)
	if err == nil {
		_, err = os.Stat(path) // SQLite would only report that it cannot open the file.
	}
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	l := &Lookup{path, table, column}
	err = l.Select(context.Background(), nil, nil)   // with no keys, Select only checks the table and the column
	if _, locked := stream.RetryAfter(err); locked { // only a locked database causes an error that asks for a retry
		return l, nil
	}
	return l, err
}

// Select calls yield for each row whose column equals one of keys. It passes the index of that key, and the row as JSON.
// Equality follows SQLite's rules for the column: its type affinity and its collation. If the database is locked, the
// error is a stream.Retry.
func (l *Lookup) Select(ctx context.Context, keys []string, yield func(keyIndex int, row []byte) error) error {
	err := l.query(ctx, keys, yield)
	if err == nil {
		return nil
	}
	err = fmt.Errorf("sqlite %s, table %s: %w", l.path, l.table, err)
	switch se, ok := errors.AsType[*sqlite.Error](err); {
	case ctx.Err() != nil || stream.ExitCode(err) != 0: // an error with an exit code is already classified as permanent
		return err
	case ok && classByResultCode[se.Code()&0xff] == store.Transient: // the low byte is the primary result code
		return stream.Retry(0, err) // with 0, the caller chooses the delay
	}
	return &stream.ConfigError{Err: err}
}

func (l *Lookup) query(ctx context.Context, keys []string, yield func(keyIndex int, row []byte) error) error {
	options := url.Values{"mode": {"ro"}, "_pragma": {fmt.Sprintf("busy_timeout(%d)", busyTimeoutMillis)}}
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: l.path, RawQuery: options.Encode()}).String())
	if err != nil {
		return err
	}
	defer db.Close() // The database is read-only, so an error loses nothing.
	statement, err := l.buildQuery(ctx, db)
	if err != nil || len(keys) == 0 {
		return err
	}
	keysJSON, _ := json.Marshal(keys) // Strings always marshal.
	rows, err := db.QueryContext(ctx, statement, string(keysJSON))
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var keyIndex int
		var row sql.RawBytes
		if err := rows.Scan(&keyIndex, &row); err != nil {
			return err
		}
		if err := yield(keyIndex, row); err != nil {
			return err
		}
	}
	return rows.Err()
}

// lookupQuery finds the rows that match a JSON array of keys, all given as text. Its format arguments are the
// json_object arguments for a row, the table and the column. It has these parts:
//
//  1. weir_texts numbers the keys, and notes which of them look like numbers.
//  2. weir_forms lists up to three forms in which each key may be stored. The first is the text itself. The second is a
//     number, because SQLite does not convert text to a number for a column without a type. The third is a blob,
//     because weir shows blobs as hexadecimal text.
//  3. weir_rows searches the table once, for all forms.
//  4. The final SELECT joins the rows that were found with the keys.
//
// Two forms of one key could match the same row. To prevent that, is_text restricts a form to stored texts if it is 1,
// and to other values if it is 0. NULL means no restriction. A unary plus removes the affinity of an operand, so that
// the affinity of the table's column decides the comparison.
const lookupQuery = `WITH
weir_texts AS MATERIALIZED (
	SELECT key AS n, value, iif(json_valid(value), json_type(value) IN ('integer', 'real'), 0) AS is_number FROM json_each(?1)),
weir_forms AS MATERIALIZED (
	SELECT n, value, nullif(is_number, 0) AS is_text FROM weir_texts
	UNION ALL SELECT n, value + 0, 0 FROM weir_texts WHERE is_number
	UNION ALL SELECT n, unhex(value), 0 FROM weir_texts),
weir_rows AS MATERIALIZED (
	SELECT %[3]s AS key, json_object(%[1]s) AS json FROM %[2]s WHERE %[3]s IN (SELECT +value FROM weir_forms))
SELECT f.n, r.json FROM weir_forms f CROSS JOIN weir_rows r
WHERE r.key = +f.value AND (f.is_text IS NULL OR f.is_text = (typeof(r.key) = 'text'))`

// buildQuery fills in lookupQuery for the table's current columns.
func (l *Lookup) buildQuery(ctx context.Context, db *sql.DB) (string, error) {
	table := quoteWith(l.table, `"`)
	rows, err := db.QueryContext(ctx, "SELECT * FROM "+table+" LIMIT 0")
	if err != nil {
		return "", err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return "", err
	}
	keyIndex, err := colname.Index(columns, l.column)
	if err != nil {
		return "", fmt.Errorf("it %w", err)
	}
	if keyIndex < 0 {
		return "", fmt.Errorf("it has no column %s, only %s", l.column, strings.Join(columns, ", "))
	}
	var jsonObjectArgs []string
	for _, name := range columns {
		jsonObjectArgs = append(jsonObjectArgs, fmt.Sprintf("%s, iif(typeof(%[2]s) = 'blob', lower(hex(%[2]s)), %[2]s)", quoteWith(name, "'"), quoteWith(name, `"`)))
	}
	return fmt.Sprintf(lookupQuery, strings.Join(jsonObjectArgs, ", "), table, quoteWith(columns[keyIndex], `"`)), nil
}

// quoteWith encloses text in quote, and doubles any quotes inside it.
func quoteWith(text, quote string) string {
	return quote + strings.ReplaceAll(text, quote, quote+quote) + quote
}

// Close does nothing, since no file stays open between queries.
func (*Lookup) Close() {}
