package postgres

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"weir/internal/base/keys"
	"weir/internal/connector"
	"weir/stream"
)

// LookupSettings names the table of a lookup.
type LookupSettings struct {
	URL   connector.URL
	Table string // NAME or SCHEMA.NAME
}

// LookupType reads LookupSettings.
var LookupType = keys.Object[LookupSettings]{
	Keys: func(s *LookupSettings) keys.Set {
		return keys.Set{
			"url":   urlKey(&s.URL, keys.Computes),
			"table": keys.Reading(keys.TextSchema, readRelation).Into(&s.Table, keys.Computes, "The table or view, as NAME or SCHEMA.NAME."),
		}
	},
	Needs:   []string{"url", "table"},
	Example: "{url: 'postgres://${USER}:${PASSWORD}@db.example/app', table: users}",
}.Type()

// Lookup selects rows by one column. One goroutine uses it at a time.
type Lookup struct {
	session session
	column  string
}

// NewLookup does not connect yet.
func NewLookup(s *LookupSettings, column string) (*Lookup, error) {
	src, err := newSource(Config{URL: string(s.URL), Table: s.Table}, "weir lookup")
	return &Lookup{session{source: src, patience: answerWithin}, column}, err
}

// Select yields the rows whose column has one of the texts, as the tap would read them. An outage is a stream.Retry.
func (l *Lookup) Select(ctx context.Context, texts []string, yield func(row []byte) error) error {
	err := l.session.try(ctx, func(ctx context.Context) error { return l.query(ctx, texts, yield) })
	if err == nil {
		return nil
	}
	if stream.ExitCode(err) == 0 {
		err = l.session.judge(err)
	}
	if stream.ExitCode(err) == 0 {
		return stream.Retry(0, l.session.named(err))
	}
	return l.session.named(err)
}

func (l *Lookup) query(ctx context.Context, texts []string, yield func(row []byte) error) error {
	from := " FROM " + pgx.Identifier(strings.Split(l.session.Table, ".")).Sanitize() + " r"
	columns, err := l.session.describe(ctx, "SELECT *"+from)
	if err != nil {
		return err
	}
	i := columns.index(l.column)
	if i < 0 {
		return badConfig("it has no column %s", l.column)
	}
	value, cast, fits := keyComparison(columns[i])
	list, _ := json.Marshal(slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return !fits(text) })) // Texts can be encoded.
	sql := fmt.Sprintf("SELECT %s%s WHERE %s = ANY (ARRAY(SELECT json_array_elements_text($1::json)::%s))",
		strings.Join(columns.selectList(), ", "), from, value, cast)
	result := l.session.pg.ExecParams(ctx, sql, [][]byte{list}, nil, nil, nil)
	for result.NextRow() {
		if err := yield(columns.append(nil, result.Values())); err != nil {
			return err // The session drops its connection, and the other rows with it.
		}
	}
	_, err = result.Close()
	return err
}

var (
	uuidText = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
	// numericText is compiled at its first use, since that would add 3 ms to the start of every process.
	numericText = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^-?\d{1,400}(\.\d{1,400})?(e[-+]?\d{1,3})?$`) })
)

// keyComparison says how a column is compared with texts. The usual types of keys stay as they are, so that an index serves. One text that
// does not fit such a type would fail the whole statement.
func keyComparison(c column) (value, cast string, fits func(string) bool) {
	value = "r." + quote(c.name)
	switch c.oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID:
		return value, "int8", func(text string) bool {
			_, err := strconv.ParseInt(text, 10, 64)
			return err == nil
		}
	case pgtype.NumericOID:
		return value, "numeric", numericText().MatchString
	case pgtype.UUIDOID:
		return value, "uuid", uuidText.MatchString
	case pgtype.TextOID, pgtype.VarcharOID:
	default:
		value = "to_json(" + value + ") #>> '{}'"
	}
	return value, "text", func(string) bool { return true }
}

// Close ends the connection. A later Select makes another.
func (l *Lookup) Close() { l.session.close() }
