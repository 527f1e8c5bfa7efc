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
	"slices"
	"strings"

	"modernc.org/sqlite"

	"weir/internal/configkey"
	"weir/internal/connector/store"
	"weir/stream"
)

// LookupSettings names the table of a lookup.
type LookupSettings struct {
	File  string // as written
	Table string
}

// LookupType reads LookupSettings.
var LookupType = configkey.Object[LookupSettings]{
	Keys: func(s *LookupSettings) configkey.Set {
		return configkey.Set{
			"file":  configkey.ExpandedText.Bind(&s.File, configkey.ChangesResults, "The path of the database file."),
			"table": configkey.Text.Bind(&s.Table, configkey.ChangesResults, "The table or view."),
		}
	},
	Needs:   []string{"file", "table"},
	Example: "{file: users.db, table: users}",
}.Type()

// Lookup selects rows by one column. It opens the file for each query, so it notices one that was replaced.
type Lookup struct{ path, table, column string }

// NewLookup checks that the table and its column exist, unless the database is locked.
func NewLookup(path, table, column string) (*Lookup, error) {
	path, err := filepath.Abs(path)
	if err == nil {
		_, err = os.Stat(path) // SQLite would only say that it cannot open the file.
	}
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	l := &Lookup{path, table, column}
	err = l.Select(context.Background(), nil, nil)
	if _, locked := stream.RetryAfter(err); locked {
		return l, nil
	}
	return l, err
}

// Select yields each row whose column equals one of the texts, as JSON, with the index of that text. The affinity and the collation of
// the column apply. A locked database is a stream.Retry.
func (l *Lookup) Select(ctx context.Context, texts []string, yield func(text int, row []byte) error) error {
	err := l.query(ctx, texts, yield)
	if err == nil {
		return nil
	}
	err = fmt.Errorf("sqlite %s, table %s: %w", l.path, l.table, err)
	switch se, ok := errors.AsType[*sqlite.Error](err); {
	case ctx.Err() != nil || stream.ExitCode(err) != 0:
		return err
	case ok && meanings[se.Code()&0xff] == store.Transient:
		return stream.Retry(0, err)
	}
	return &stream.ConfigError{Err: err}
}

func (l *Lookup) query(ctx context.Context, texts []string, yield func(text int, row []byte) error) error {
	options := url.Values{"mode": {"ro"}, "_pragma": {fmt.Sprintf("busy_timeout(%d)", busyMillis)}}
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: l.path, RawQuery: options.Encode()}).String())
	if err != nil {
		return err
	}
	defer db.Close() // It is only read.
	statement, err := l.statement(ctx, db)
	if err != nil || len(texts) == 0 {
		return err
	}
	list, _ := json.Marshal(texts) // Texts can be encoded.
	rows, err := db.QueryContext(ctx, statement, string(list))
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var text int
		var row sql.RawBytes
		if err := rows.Scan(&text, &row); err != nil {
			return err
		}
		if err := yield(text, row); err != nil {
			return err
		}
	}
	return rows.Err()
}

// lookupQuery finds the rows for a JSON array of texts. Its arguments are the members of a row, the table and the column.
//
// A text is also tried as a blob, which a row shows in hexadecimal, and as a number, since a column without a type converts nothing. So
// that no row is found twice for one text, is_text says whether a form is compared with stored texts or with other values; NULL: with all.
// The table is searched once, and only the rows that were found are joined with the texts.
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

// statement returns lookupQuery for the columns that the table has now.
func (l *Lookup) statement(ctx context.Context, db *sql.DB) (string, error) {
	table := quoted(l.table, `"`)
	rows, err := db.QueryContext(ctx, "SELECT * FROM "+table+" LIMIT 0")
	if err != nil {
		return "", err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return "", err
	}
	if !slices.Contains(columns, l.column) {
		return "", fmt.Errorf("it has no column %s, only %s", l.column, strings.Join(columns, ", "))
	}
	var members []string
	for _, name := range columns {
		members = append(members, fmt.Sprintf("%s, iif(typeof(%[2]s) = 'blob', lower(hex(%[2]s)), %[2]s)", quoted(name, "'"), quoted(name, `"`)))
	}
	return fmt.Sprintf(lookupQuery, strings.Join(members, ", "), table, quoted(l.column, `"`)), nil
}

func quoted(text, mark string) string { return mark + strings.ReplaceAll(text, mark, mark+mark) + mark }

// Close does nothing, since no file stays open.
func (*Lookup) Close() {}
