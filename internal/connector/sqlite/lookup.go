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

// LookupSettings is the configuration of the SQLite table that a lookup step reads.
type LookupSettings struct {
	File  string // path as written in the pipeline file
	Table string
}

// LookupType decodes LookupSettings from a pipeline file.
var LookupType = configkey.Object[LookupSettings]{
	Keys: func(s *LookupSettings) configkey.Set {
		return configkey.Set{
			"file":  configkey.ExpandedText.Bind(&s.File, configkey.ChangesResults, "The path of the database file."),
			"table": configkey.Text.Bind(&s.Table, configkey.ChangesResults, "The table or view."),
		}
	},
	Needs:   []string{"file", "table"}, // the required keys
	Example: "{file: users.db, table: users}",
}.Type()

// Lookup fetches the rows of a table by the values of one column. The lookup step uses it to add columns of a
// database to its records. It opens the file for each query, so it notices when the file is replaced.
type Lookup struct{ path, table, column string }

// NewLookup returns a Lookup that searches by the given column. It checks that the table and the column exist, unless
// the database is locked.
func NewLookup(path, table, column string) (*Lookup, error) {
	path, err := filepath.Abs(path)
	if err == nil {
		_, err = os.Stat(path) // SQLite would only report that it cannot open the file.
	}
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	l := &Lookup{path, table, column}
	err = l.Select(context.Background(), nil, nil) // with no texts, Select only checks the table and the column
	if _, locked := stream.RetryAfter(err); locked {
		return l, nil
	}
	return l, err
}

// Select calls yield for each row whose column equals one of texts. It passes the index of that text, and the row as
// JSON. Equality follows the affinity and collation of the column. A locked database is returned as a stream.Retry.
func (l *Lookup) Select(ctx context.Context, texts []string, yield func(textIndex int, row []byte) error) error {
	err := l.query(ctx, texts, yield)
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

func (l *Lookup) query(ctx context.Context, texts []string, yield func(textIndex int, row []byte) error) error {
	options := url.Values{"mode": {"ro"}, "_pragma": {fmt.Sprintf("busy_timeout(%d)", busyTimeoutMillis)}}
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: l.path, RawQuery: options.Encode()}).String())
	if err != nil {
		return err
	}
	defer db.Close() // The database is read-only, so an error loses nothing.
	statement, err := l.buildQuery(ctx, db)
	if err != nil || len(texts) == 0 {
		return err
	}
	textsJSON, _ := json.Marshal(texts) // Strings always marshal.
	rows, err := db.QueryContext(ctx, statement, string(textsJSON))
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var textIndex int
		var row sql.RawBytes
		if err := rows.Scan(&textIndex, &row); err != nil {
			return err
		}
		if err := yield(textIndex, row); err != nil {
			return err
		}
	}
	return rows.Err()
}

// lookupQuery finds the rows that match a JSON array of texts. Its format arguments are the json_object arguments for
// a row, the table and the column.
//
// weir_forms lists up to three forms of each text: the text itself; a blob, because rows show blobs in hexadecimal;
// and a number, because a column without a type performs no conversion. To avoid finding a row twice for one text,
// is_text restricts a form to stored texts (1) or to other values (0), or is NULL for no restriction. A unary plus
// removes the affinity of an operand. The table is searched once, and only the matching rows are joined with the texts.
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
	if !slices.Contains(columns, l.column) {
		return "", fmt.Errorf("it has no column %s, only %s", l.column, strings.Join(columns, ", "))
	}
	var members []string
	for _, name := range columns {
		members = append(members, fmt.Sprintf("%s, iif(typeof(%[2]s) = 'blob', lower(hex(%[2]s)), %[2]s)", quoteWith(name, "'"), quoteWith(name, `"`)))
	}
	return fmt.Sprintf(lookupQuery, strings.Join(members, ", "), table, quoteWith(l.column, `"`)), nil
}

// quoteWith encloses text in quote, and doubles any quotes inside it.
func quoteWith(text, quote string) string {
	return quote + strings.ReplaceAll(text, quote, quote+quote) + quote
}

// Close does nothing, since no file stays open between queries.
func (*Lookup) Close() {}
