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

// statements are the texts that fit a table of Postgres.
type statements struct {
	insert  string // takes an array for each column
	explain string // plans insert, and needs no arguments
	copy    string // "": COPY might store something else than insert does, or is refused
	kinds   []kind // of the columns
}

// statements looks at the table's columns. It makes the table where it is not there.
func (s *postgres) statements(ctx context.Context) (sql statements, err error) {
	kinds, err := s.kinds(ctx)
	if err != nil {
		return sql, err
	}
	var values, arrays, nulls []string
	array := func(of string) {
		arrays, nulls = append(arrays, fmt.Sprintf("$%d::%s[]", len(arrays)+1, of)), append(nulls, "NULL::"+of+"[]")
	}
	if !s.upserts() {
		values, sql.copy = []string{s.key()}, `COPY `+s.table+` (`+s.names()+`) FROM STDIN (ENCODING 'UTF8')`
		array("bytea")
		array("int4")
	}
	for i, c := range s.columns {
		kind := kinds[c.Name]
		if kind.name == "" {
			return statements{}, &stream.ConfigError{Err: s.lacks(c)}
		}
		value, err := c.value(kind)
		if err != nil {
			return statements{}, &stream.ConfigError{Err: err}
		}
		values, sql.kinds = append(values, value+" AS "+c.quoted()), append(sql.kinds, kind)
		array("bytea")
		if s.fields.columns[i].asJSON = kind.isJSON() && c.JSON != ""; !kind.copies {
			sql.copy = ""
		}
	}
	sql.insert, sql.explain = s.insertText(values, arrays), "EXPLAIN "+s.insertText(values, nulls)
	return sql, nil
}

// insertText is the INSERT of values that are computed from arrays.
func (s *postgres) insertText(values, arrays []string) string {
	from := fmt.Sprintf(`%s FROM unnest(%s) WITH ORDINALITY AS rows (%s, "row number")`, strings.Join(values, ", "), strings.Join(arrays, ", "), s.names())
	if s.upserts() { // one statement may update a row only once, so it takes the last line of each key
		from = fmt.Sprintf(`DISTINCT ON (%[1]s) %[2]s FROM (SELECT "row number", %[3]s) AS typed ORDER BY %[1]s, "row number" DESC`, s.key(), s.names(), from)
	}
	return `INSERT INTO ` + s.table + ` (` + s.names() + `) SELECT ` + from + s.onConflict()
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
	switch {
	case kind.name == "bytea":
		return c.quoted(), nil
	case c.isLine() && !kind.isJSON() && kind.name != "text" && kind.name != "character varying":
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
	copies  bool   // COPY stores what an INSERT with a cast does
}

func (k kind) isJSON() bool { return k.name == "json" || k.name == "jsonb" }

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
	// COPY ignores rules and casts that users have made, and refuses views and row security. It reads 1 as a day for the type
	// "interval day", where a cast reads a second. It gives a column of text the ID in hex.
	const find = `SELECT attname::text, format_type(atttypid, -1), typcategory IN ('B', 'D', 'N', 'T'),
			relkind IN ('r', 'p') AND NOT relhasrules AND NOT relrowsecurity AND current_setting('bytea_output') = 'hex'
			AND NOT ('interval'::regtype IN (atttypid, typbasetype, typelem) AND greatest(atttypmod, typtypmod) >= 0)
			AND NOT EXISTS (SELECT FROM pg_cast c WHERE castsource = 'text'::regtype AND casttarget = atttypid AND castmethod = 'f' AND c.oid >= 16384)
		FROM pg_attribute JOIN pg_type t ON t.oid = atttypid JOIN pg_class r ON r.oid = attrelid
		WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped`
	found, err := s.conn.Query(ctx, find, s.table)
	if err != nil {
		return nil, err
	}
	kinds := make(map[string]kind)
	var name string
	var k kind
	_, err = pgx.ForEachRow(found, []any{&name, &k.name, &k.noEmpty, &k.copies}, func() error { kinds[name] = k; return nil })
	return kinds, err
}
