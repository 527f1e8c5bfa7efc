package postgres

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/store"
	"weir/stream"
)

// LookupSettings names the table of a lookup.
type LookupSettings struct {
	URL   connector.URL
	Table string // NAME or SCHEMA.NAME
}

// LookupType reads LookupSettings.
var LookupType = configkey.Object[LookupSettings]{
	Keys: func(s *LookupSettings) configkey.Set {
		return configkey.Set{
			"url":   urlKey(&s.URL, configkey.ChangesResults),
			"table": configkey.NewType(configkey.TextSchema, readRelation).Bind(&s.Table, configkey.ChangesResults, "The table or view, as NAME or SCHEMA.NAME."),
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
	return &Lookup{session{source: src, settings: "; SAVEPOINT lookup", patience: answerWithin}, column}, err
}

// Select yields each row whose column equals one of the texts, as the tap would read it, with the index of that text. The type and the
// collation of the column decide, and a text that is no value of the type equals nothing. An outage is a stream.Retry.
func (l *Lookup) Select(ctx context.Context, texts []string, yield func(text int, row []byte) error) error {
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

func (l *Lookup) query(ctx context.Context, texts []string, yield func(text int, row []byte) error) error {
	table := pgx.Identifier(strings.Split(l.session.Table, ".")).Sanitize()
	columns, err := l.session.describe(ctx, "SELECT * FROM "+table)
	if err != nil {
		return err
	}
	i := columns.index(l.column)
	if i < 0 {
		return badConfig("it has no column %s", l.column)
	}
	value, typeName, err := l.comparison(ctx, columns[i])
	if err != nil {
		return err
	}
	// OFFSET 0 keeps the search apart from the join, so that an index serves, also behind a view that groups its rows.
	sql := fmt.Sprintf("SELECT %[1]s, k.n FROM (SELECT * FROM %[2]s r WHERE %[3]s = ANY ($1::%[4]s[]) OFFSET 0) r "+
		"JOIN unnest($1::%[4]s[]) WITH ORDINALITY k (value, n) ON %[3]s = k.value", strings.Join(columns.selectList(), ", "), table, value, typeName)
	search := func(asked []sought) error {
		result := l.session.pg.ExecParams(ctx, sql, [][]byte{arrayOf(asked)}, nil, nil, nil)
		for result.NextRow() {
			values := result.Values()
			n := number(string(values[len(columns)]))
			if err := yield(asked[n-1].index, columns.append(nil, values)); err != nil {
				return err // The session drops its connection, and the other rows with it.
			}
		}
		_, err := result.Close()
		return err
	}
	var asked []sought
	for index, text := range texts {
		if mayFit(columns[i].oid, text) {
			asked = append(asked, sought{index, text})
		}
	}
	refusal := search(asked)
	if !mayBeOfValue(refusal) {
		return refusal
	}
	// One text that is no value of the type fails the statement, before it has any row.
	valid, err := l.valid(ctx, typeName, asked)
	if err != nil {
		return err
	}
	if len(valid) == len(asked) {
		return refusal
	}
	return search(valid)
}

// sought is a text that is asked for, and its index among those of Select.
type sought struct {
	index int
	text  string
}

var arrayEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// arrayOf returns the literal of an array.
func arrayOf(asked []sought) []byte {
	items := make([]string, len(asked))
	for i, k := range asked {
		items[i] = `"` + arrayEscapes.Replace(k.text) + `"`
	}
	return []byte("{" + strings.Join(items, ",") + "}")
}

// comparison returns the expression of a column of r that is compared, and its type. That type has no modifier, which would cut or
// round a text. JSON, XML, arrays, rows and shapes are compared by the text that a line shows.
func (l *Lookup) comparison(ctx context.Context, c column) (value, typeName string, err error) {
	value = "r." + quote(c.name)
	row, err := l.session.row(ctx, "SELECT format_type(oid, -1), typcategory FROM pg_type WHERE oid = $1", fmt.Append(nil, c.oid))
	if err != nil {
		return "", "", err
	}
	typeName, category := row[0], row[1]
	if c.form == asJSON || c.oid == pgtype.XMLOID || strings.Contains("ACG", category) {
		return "(to_json(" + value + ") #>> '{}')", "text", nil
	}
	return value + "::" + typeName, typeName, nil // A domain becomes its base type.
}

// uuidText matches all spellings that the server takes.
var uuidText = regexp.MustCompile(`^\{?([0-9a-fA-F]{4}-?){8}\}?$`)

// mayFit reports false for a text that is no value of one of the usual types of keys. It spares the server the statements of valid.
func mayFit(oid uint32, text string) bool {
	var err error
	switch oid {
	case pgtype.Int2OID:
		_, err = strconv.ParseInt(strings.TrimSpace(text), 10, 16)
	case pgtype.Int4OID:
		_, err = strconv.ParseInt(strings.TrimSpace(text), 10, 32)
	case pgtype.Int8OID:
		_, err = strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	case pgtype.NumericOID, pgtype.Float4OID, pgtype.Float8OID:
		_, err = strconv.ParseFloat(strings.TrimSpace(text), 64)
		return !errors.Is(err, strconv.ErrSyntax)
	case pgtype.UUIDOID:
		return uuidText.MatchString(text)
	}
	return err == nil
}

// mayBeOfValue reports whether the server may have refused a value. The types of extensions use any SQLSTATE for that.
func mayBeOfValue(err error) bool {
	pe, ok := errors.AsType[*pgconn.PgError](err)
	return ok && ClassifyError(pe) != store.Transient && pe.Code != CodeQueryCanceled
}

// valid returns those texts that are values of a type. It finds them by bisection. The transaction may have failed before.
func (l *Lookup) valid(ctx context.Context, typeName string, asked []sought) ([]sought, error) {
	if err := l.session.pg.Exec(ctx, "ROLLBACK TO lookup").Close(); err != nil || len(asked) == 0 {
		return nil, err
	}
	_, err := l.session.row(ctx, "SELECT cardinality($1::"+typeName+"[])", arrayOf(asked))
	if !mayBeOfValue(err) {
		return asked, err
	}
	if len(asked) == 1 {
		return l.valid(ctx, typeName, nil)
	}
	first, err := l.valid(ctx, typeName, asked[:len(asked)/2])
	if err != nil {
		return nil, err
	}
	second, err := l.valid(ctx, typeName, asked[len(asked)/2:])
	return slices.Concat(first, second), err
}

// Close ends the connection. A later Select makes another.
func (l *Lookup) Close() { l.session.close() }
