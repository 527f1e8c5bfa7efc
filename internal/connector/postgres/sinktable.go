package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/connector/table"
	"weir/stream"
)

// statements are the texts that fit a table of Postgres.
type statements struct {
	insert  string // takes an array for each column
	explain string // plans insert, and needs no arguments
	copy    string // "": COPY might store something else than insert does, or is refused
	kinds   []kind // of the columns
	plain   bool   // insert does not skip a row that is there already
}

// statements looks at the table's columns. It makes the table where it is not there.
func (s *sink) statements(ctx context.Context) (sql statements, err error) {
	kinds, err := s.kinds(ctx)
	if err != nil {
		return sql, err
	}
	sh := spelt(s.Schema, kinds)
	var values, arrays, nulls []string
	array := func(of string) {
		arrays = append(arrays, fmt.Sprintf("$%d::%s[]", len(arrays)+1, of))
		nulls = append(nulls, "NULL::"+of+"[]")
	}
	if !s.IsUpsert() {
		values = []string{s.KeySQL()}
		sql.copy = `COPY ` + s.table + ` (` + sh.ColumnListSQL() + `) FROM STDIN (ENCODING 'UTF8')`
		array("bytea")
		array("int4")
	}
	for i, c := range sh.Columns {
		kind := kinds[c.Name]
		if kind.name == "" {
			return statements{}, &stream.ConfigError{Err: s.lacks(c)}
		}
		value, err := kind.cast(c)
		if err != nil {
			return statements{}, &stream.ConfigError{Err: err}
		}
		values = append(values, value+" AS "+c.Quoted())
		sql.kinds = append(sql.kinds, kind)
		array("bytea")
		s.SetColumnType(i, kind.isJSON() && c.Header == "", kind.name == "bytea", kind.noNULL)
		if !kind.copies {
			sql.copy = ""
		}
	}
	explain := "EXPLAIN " + s.insertText(sh, values, nulls)
	clause, err := s.conflictClause(ctx, sh, explain)
	if err != nil {
		return statements{}, err
	}
	sql.insert = s.insertText(sh, values, arrays) + clause
	sql.explain = explain + clause
	sql.plain = clause == ""
	return sql, nil
}

// spelt is the schema with the names that the table has. Postgres folds a name without quotes to lower case.
func spelt(s table.Schema, kinds map[string]kind) table.Schema {
	spell := func(name string) string {
		if lower := strings.ToLower(name); kinds[name].name == "" && kinds[lower].name != "" {
			return lower
		}
		return name
	}
	s.Columns = slices.Clone(s.Columns)
	s.Upsert = slices.Clone(s.Upsert)
	for i := range s.Columns {
		s.Columns[i].Name = spell(s.Columns[i].Name)
	}
	for i := range s.Upsert {
		s.Upsert[i] = spell(s.Upsert[i])
	}
	return s
}

// insertText is the INSERT of values that are computed from arrays.
func (s *sink) insertText(sh table.Schema, values, arrays []string) string {
	from := fmt.Sprintf(`%s FROM unnest(%s) WITH ORDINALITY AS rows (%s, "row number")`, strings.Join(values, ", "), strings.Join(arrays, ", "), sh.ColumnListSQL())
	if s.IsUpsert() { // one statement may update a row only once, so it takes the last line of each key
		from = fmt.Sprintf(`DISTINCT ON (%[1]s) %[2]s FROM (SELECT "row number", %[3]s) AS typed ORDER BY %[1]s, "row number" DESC`, sh.KeySQL(), sh.ColumnListSQL(), from)
	}
	return `INSERT INTO ` + s.table + ` (` + sh.ColumnListSQL() + `) SELECT ` + from
}

// lacks is the error of a table without a column.
func (s *sink) lacks(c table.Column) error {
	if s.IsUpsert() {
		return fmt.Errorf("it has no column %s", c.Name)
	}
	id, line := s.IDColumns()
	return fmt.Errorf("it has no column %s: it needs %s bytea, %s integer, %s text", c.Name, id, line, c.Name)
}

// cast returns the expression that turns the bytes of a column into a value of this type.
func (kind kind) cast(c table.Column) (string, error) {
	text := "convert_from(" + c.Quoted() + ", 'UTF8')"
	switch {
	case kind.name == "bytea":
		return c.Quoted(), nil
	case c.IsLine() && !kind.isJSON() && kind.name != "text" && kind.name != "character varying":
		return "", fmt.Errorf("its column %s is of type %s: it must be text, varchar, json, jsonb or bytea", c.Name, kind.name)
	case kind.noEmpty:
		text = "nullif(" + text + ", '')"
	}
	if kind.name == "interval" { // an INSERT reads 1 as a day for the type "interval day", where a cast reads a second
		return fmt.Sprintf("interval_in(textout(%s), 0, %d)", text, kind.modifier), nil
	}
	if kind.shape != "" {
		return kind.fromJSON(text), nil
	}
	return text + "::" + kind.name, nil
}

// fromJSON returns the expression that reads a text in the form of to_json, or else in the type's own form, such as {1,2} or [0:1]={1,2}.
func (k kind) fromJSON(text string) string {
	isJSON := `%[1]s LIKE '[%%]'`
	if k.shape != "array" {
		isJSON = `%[1]s LIKE '{%%}'`
	}
	value := `(SELECT v FROM json_to_record(json_build_object('v', %[1]s::json)) AS j (v %[2]s))`
	switch {
	case k.shape == "hstore":
		value = `(SELECT coalesce(%[2]s(array_agg(j.key), array_agg(j.value)), '') FROM json_each_text(%[1]s::json) j)`
	case k.name == "json[]", k.name == "jsonb[]": // A list within the list is an element, and no further dimension.
		value = `ARRAY(SELECT nullif(j.value::text, 'null') FROM json_array_elements(%[1]s::json) j)::%[2]s`
	}
	return fmt.Sprintf("CASE WHEN "+isJSON+" THEN "+value+" ELSE %[1]s::%[2]s END", text, k.name)
}

// kind is the type of a column in Postgres.
type kind struct {
	name     string // without a length, and of a domain its base type: a cast cuts a text that is too long, and an INSERT refuses it
	modifier int32  // what is in the type's brackets, as Postgres encodes it
	noEmpty  bool   // no number, date, time or boolean is an empty text
	noNULL   bool   // the column or its domain is NOT NULL
	copies   bool   // COPY stores what an INSERT with a cast does
	shape    string // array, composite or hstore, which to_json does not print as text; "": another type
}

func (k kind) isJSON() bool { return k.name == "json" || k.name == "jsonb" }

// kinds are the types of the table's columns by name. It makes the table where it is not there.
func (s *sink) kinds(ctx context.Context) (map[string]kind, error) {
	if err := s.findTable(ctx); err != nil {
		return nil, err
	}
	kinds, err := s.findKinds(ctx)
	if pe, ok := errors.AsType[*pgconn.PgError](err); ok && pe.Code == "42P01" { // there is no such table
		_, made := s.conn.Exec(ctx, s.CreateTableSQL(s.table, "bytea", "TEXT"))
		kinds, err = s.findKinds(ctx)
		if err != nil && made != nil { // If the table exists now, another node has created it, and our error does not matter.
			return nil, made
		}
	}
	return kinds, err
}

// findTable spells the names of schema and table. Each is as it was written, unless only its lower case is there.
func (s *sink) findTable(ctx context.Context) error {
	parts := strings.Split(s.written, ".")
	for i, written := range parts {
		lower, find := strings.ToLower(written), "to_regclass"
		if lower == written {
			continue
		}
		if i < len(parts)-1 {
			find = "to_regnamespace"
		}
		var exact, folded bool
		err := s.conn.QueryRow(ctx, "SELECT "+find+"($1) IS NOT NULL, "+find+"($2) IS NOT NULL",
			pgx.Identifier(parts[:i+1]).Sanitize(), append(pgx.Identifier(slices.Clone(parts[:i])), lower).Sanitize()).Scan(&exact, &folded)
		switch {
		case err != nil:
			return err
		case exact && folded:
			s.log.Warn("two names differ only in case: the sink uses the one that needs quotes", "sink", s.name, "uses", written, "other", lower)
		case folded:
			parts[i] = lower
		}
	}
	s.table = pgx.Identifier(parts).Sanitize()
	return nil
}

func (s *sink) findKinds(ctx context.Context) (map[string]kind, error) {
	// COPY ignores rules and casts that users have made, and refuses views and row security. It reads the elements of an array of
	// intervals in another way. It gives a column of text the ID in hex.
	const find = `WITH RECURSIVE columns (name, type, modifier, required) AS (
			SELECT attname::text, atttypid, atttypmod, attnotnull FROM pg_attribute WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped
			UNION ALL SELECT name, typbasetype, greatest(modifier, typtypmod), required OR typnotnull
				FROM columns JOIN pg_type t ON t.oid = type WHERE typtype = 'd')
		SELECT name, format_type(type, -1), modifier, required, typcategory IN ('B', 'D', 'N', 'T'),
			CASE WHEN typcategory = 'A' THEN 'array' WHEN typtype = 'c' THEN 'composite' WHEN typname = 'hstore' THEN 'hstore' ELSE '' END,
			relkind IN ('r', 'p') AND NOT relhasrules AND NOT relrowsecurity AND current_setting('bytea_output') = 'hex'
			AND NOT (typelem = 'interval'::regtype AND modifier >= 0)
			AND NOT EXISTS (SELECT FROM pg_cast c WHERE castsource = 'text'::regtype AND casttarget = type AND castmethod = 'f' AND c.oid >= 16384)
		FROM columns JOIN pg_type t ON t.oid = type AND typtype <> 'd' JOIN pg_class r ON r.oid = $1::regclass`
	found, err := s.conn.Query(ctx, find, s.table)
	if err != nil {
		return nil, err
	}
	kinds := make(map[string]kind)
	var name string
	var k kind
	_, err = pgx.ForEachRow(found, []any{&name, &k.name, &k.modifier, &k.noNULL, &k.noEmpty, &k.shape, &k.copies}, func() error { kinds[name] = k; return nil })
	return kinds, err
}
