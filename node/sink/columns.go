package sink

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/stream"
)

// Column is a column of a table, beside id and line, and what a row has there.
type Column struct {
	Name   string
	Header string // the record's header of that name, NULL where it has none
	JSON   string // the field of that name of the line, a JSON object; NULL where it has none. A dot leads into an inner object.
}

// isLine reports whether the column has the line itself.
func (c Column) isLine() bool { return c.Header == "" && c.JSON == "" }

// keys are the columns of the unique key: the record's ID, and the number of the line. They have other names in a table that
// has columns of these.
func keys(columns []Column) (id, line string) {
	for _, c := range columns {
		if name := strings.ToLower(c.Name); name == "id" || name == "line" {
			return "weir_id", "weir_line"
		}
	}
	return "id", "line"
}

// orBody is the columns of a table for which none are given.
func orBody(columns []Column) []Column {
	if len(columns) == 0 {
		return []Column{{Name: "body"}}
	}
	return columns
}

// quoted is the column's name as SQL has it. It has no quotes.
func (c Column) quoted() string { return `"` + c.Name + `"` }

// statement is the INSERT that fits the table's columns. It makes the table where it is not there.
func (s *postgres) statement(ctx context.Context) (string, error) {
	kinds, err := s.kinds(ctx)
	if err != nil {
		return "", err
	}
	var values, arrays []string
	if !s.upserts() {
		values, arrays = []string{s.key()}, []string{"$1::bytea[]", "$2::int4[]"}
	}
	for _, c := range s.columns {
		if kinds[c.Name].name == "" {
			return "", &stream.ConfigError{Err: s.lacks(c)}
		}
		value, err := c.value(kinds[c.Name])
		if err != nil {
			return "", &stream.ConfigError{Err: err}
		}
		values, arrays = append(values, value+" AS "+c.quoted()), append(arrays, fmt.Sprintf("$%d::bytea[]", len(arrays)+1))
	}
	from := fmt.Sprintf(`%s FROM unnest(%s) WITH ORDINALITY AS rows (%s, "row number")`, strings.Join(values, ", "), strings.Join(arrays, ", "), s.names())
	if s.upserts() { // one statement may update a row only once, so it takes the last line of each key
		from = fmt.Sprintf(`DISTINCT ON (%[1]s) %[2]s FROM (SELECT "row number", %[3]s) AS typed ORDER BY %[1]s, "row number" DESC`, s.key(), s.names(), from)
	}
	return `INSERT INTO ` + s.table + ` (` + s.names() + `) SELECT ` + from + s.onConflict(), nil
}

// lacks is the error of a table without a column.
func (s *postgres) lacks(c Column) error {
	if s.upserts() {
		return fmt.Errorf("it has no column %s", c.Name)
	}
	id, line := keys(s.columns)
	return fmt.Errorf("it has no column %s: it needs %s bytea, %s integer, %s text", c.Name, id, line, c.Name)
}

// value is the bytes of a column as a value of its type in Postgres.
func (c Column) value(kind kind) (string, error) {
	text := "convert_from(" + c.quoted() + ", 'UTF8')"
	isJSON := kind.name == "json" || kind.name == "jsonb"
	if c.JSON != "" && !isJSON {
		text = "(" + text + "::json #>> '{}')" // a string without its quotes
	}
	switch {
	case kind.name == "bytea" && c.JSON != "":
		return "convert_to(" + text + ", 'UTF8')", nil
	case kind.name == "bytea":
		return c.quoted(), nil
	case c.isLine() && !isJSON && kind.name != "text" && kind.name != "character varying":
		return "", fmt.Errorf("its column %s is of type %s: it must be text, varchar, json, jsonb or bytea", c.Name, kind.name)
	case kind.noEmpty:
		text = "nullif(" + text + ", '')"
	}
	return text + "::" + kind.name, nil
}

// kind is the type of a column in Postgres.
type kind struct {
	name    string // without a length: a cast to a type with one cuts the text, and an INSERT refuses it
	noEmpty bool   // no number, date, time or boolean is an empty text
}

// kinds are the types of the table's columns by name. It makes the table where it is not there.
func (s *postgres) kinds(ctx context.Context) (map[string]kind, error) {
	kinds, err := s.findKinds(ctx)
	if pe, ok := errors.AsType[*pgconn.PgError](err); ok && pe.Code == "42P01" { // there is no such table
		_, made := s.conn.Exec(ctx, s.create(s.table, "bytea", "TEXT"))
		kinds, err = s.findKinds(ctx)
		if err != nil && made != nil { // where it is there now, another node was as fast, whatever the error says
			return nil, made
		}
	}
	return kinds, err
}

func (s *postgres) findKinds(ctx context.Context) (map[string]kind, error) {
	const find = `SELECT attname::text, format_type(atttypid, -1), typcategory IN ('B', 'D', 'N', 'T')
		FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped`
	found, err := s.conn.Query(ctx, find, s.table)
	if err != nil {
		return nil, err
	}
	kinds := make(map[string]kind)
	var name string
	var k kind
	_, err = pgx.ForEachRow(found, []any{&name, &k.name, &k.noEmpty}, func() error { kinds[name] = k; return nil })
	return kinds, err
}
