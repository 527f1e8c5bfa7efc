package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/connector/table"
	"weir/stream"
)

// sinkStatements holds the SQL that the sink uses for its table. The sink sends every value as bytes and has the
// server convert it to the column's type, so the statements depend on the table's definition. They are built again
// after each connect.
type sinkStatements struct {
	insert           string       // takes one array parameter for each column
	explain          string       // EXPLAIN of insert, without parameters; run before a COPY to check that the table still fits
	copy             string       // "" if the server rejects COPY, or if COPY might store other values than insert
	columnTypes      []columnType // in the order of the configured columns
	failsOnDuplicate bool         // insert has no ON CONFLICT clause

	// Only an upsert has these. They take the same parameters as insert.
	insertNew            string // leaves an existing row alone
	find, findAndCompare string // see findSQL

	// An upsert that takes its columns from the table builds its statements from these.
	typesByName map[string]columnType
	selectExprs []string
}

// buildStatements reads the table's columns from the catalog and builds the statements for them. It creates the
// table if it does not exist.
func (s *sink) buildStatements(ctx context.Context) (stmts sinkStatements, err error) {
	types, err := s.ensureTable(ctx)
	if err != nil {
		return stmts, err
	}
	if s.TakesColumnsFromTable() {
		if err := s.SetTableColumns(slices.Sorted(maps.Keys(types))); err != nil {
			return stmts, err
		}
	}
	schema := resolveColumnCase(s.Schema, types)
	// nullArrays stands in for arrayParams in the EXPLAIN, which is run without parameters.
	var selectExprs, arrayParams, nullArrays []string
	addArrayParam := func(elemType string) {
		arrayParams = append(arrayParams, fmt.Sprintf("$%d::%s[]", len(arrayParams)+1, elemType))
		nullArrays = append(nullArrays, "NULL::"+elemType+"[]")
	}
	// Unless the sink upserts by the user's key columns, each row starts with a key of two columns: the record's ID and
	// the number of the line within that record. KeySQL returns the names of the key columns.
	if !s.IsUpsert() {
		selectExprs = []string{s.KeySQL()}
		stmts.copy = `COPY ` + s.quotedTable + ` (` + schema.ColumnListSQL() + `) FROM STDIN (ENCODING 'UTF8')`
		addArrayParam("bytea")
		addArrayParam("int4")
	}
	for i, c := range schema.Columns {
		typ := types[c.Name]
		if typ.name == "" { // the table lacks this column
			return sinkStatements{}, &stream.ConfigError{Err: s.missingColumnError(c)}
		}
		value, err := typ.castExpr(c)
		if err != nil {
			return sinkStatements{}, &stream.ConfigError{Err: err}
		}
		if typ.roundingName != "" && slices.Contains(schema.Upsert, c.Name) { // Keys must be compared as the table stores them.
			value = "(" + value + ")::" + typ.roundingName
		}
		selectExprs = append(selectExprs, value+" AS "+c.Quoted())
		stmts.columnTypes = append(stmts.columnTypes, typ)
		addArrayParam("bytea")
		// The sink extracts this column's value from each line, or from the record header that c.Header names. For that it needs
		// to know three things: whether to keep the value as JSON, whether any bytes are allowed, and whether NULL is forbidden.
		s.SetColumnType(i, typ.isJSON() && c.Header == "", typ.name == "bytea", typ.notNull)
		s.SetHoldsNaN(i, slices.Contains([]string{"real", "double precision", "numeric"}, typ.name))
		s.SetIsInterval(i, typ.name == "interval")
		if !typ.supportsCopy {
			stmts.copy = ""
		}
	}
	explain := "EXPLAIN " + s.insertSQL(schema, selectExprs, nullArrays)
	// Choose the ON CONFLICT clause, which skips or updates existing rows. The EXPLAIN tests which form the server accepts.
	clause, err := s.conflictClause(ctx, schema, explain)
	if err != nil {
		return sinkStatements{}, err
	}
	if s.TakesColumnsFromTable() { // Check that the key is unique, since the UPDATE of upsertGroup would succeed without that.
		if _, err := s.conn.Exec(ctx, "EXPLAIN INSERT INTO "+s.quotedTable+" DEFAULT VALUES"+schema.SkipOnConflictSQL()); err != nil {
			return sinkStatements{}, err
		}
	}
	stmts.insert = s.insertSQL(schema, selectExprs, arrayParams) + clause
	stmts.explain = explain + clause
	stmts.failsOnDuplicate = clause == ""
	if s.IsUpsert() {
		lines := typedLinesSQL(schema, selectExprs, arrayParams)
		stmts.typesByName, stmts.selectExprs = types, selectExprs
		stmts.insertNew = s.insertSQL(schema, selectExprs, arrayParams) + schema.SkipOnConflictSQL()
		stmts.find, stmts.findAndCompare = s.findSQL(schema, types, lines, false), s.findSQL(schema, types, lines, true)
	}
	return stmts, nil
}

// resolveColumnCase returns a copy of s with the column names that the table really has. Postgres folds unquoted
// names to lower case, so a name is lower-cased if only that form exists.
func resolveColumnCase(s table.Schema, types map[string]columnType) table.Schema {
	resolve := func(name string) string {
		if lower := strings.ToLower(name); types[name].name == "" && types[lower].name != "" {
			return lower
		}
		return name
	}
	s.Columns = slices.Clone(s.Columns)
	s.Upsert = slices.Clone(s.Upsert)
	for i := range s.Columns {
		s.Columns[i].Name = resolve(s.Columns[i].Name)
	}
	for i := range s.Upsert {
		s.Upsert[i] = resolve(s.Upsert[i])
	}
	return s
}

// insertSQL returns an INSERT with one SQL array for each column. It unnests those arrays into rows, and stores the
// result of the expressions selectExprs for each row.
func (s *sink) insertSQL(schema table.Schema, selectExprs, arrays []string) string {
	from := typedLinesSQL(schema, selectExprs, arrays)
	if s.IsUpsert() {
		from = lastLinesSQL(schema, selectExprs, arrays)
	}
	return `INSERT INTO ` + s.quotedTable + ` (` + schema.ColumnListSQL() + `) SELECT ` + from
}

// lastLinesSQL is like typedLinesSQL, but keeps only the last line of each key, since a statement may update a row only once.
func lastLinesSQL(schema table.Schema, selectExprs, arrays []string) string {
	return fmt.Sprintf(`DISTINCT ON (%[1]s) %[2]s FROM (SELECT "row number", %[3]s) AS typed ORDER BY %[1]s, "row number" DESC`,
		schema.KeySQL(), schema.ColumnListSQL(), typedLinesSQL(schema, selectExprs, arrays))
}

// typedLinesSQL returns the text after SELECT of a query that unnests the arrays. Its rows have a "row number", from 1.
func typedLinesSQL(schema table.Schema, selectExprs, arrays []string) string {
	return fmt.Sprintf(`%s FROM unnest(%s) WITH ORDINALITY AS rows (%s, "row number")`,
		strings.Join(selectExprs, ", "), strings.Join(arrays, ", "), schema.ColumnListSQL())
}

// missingColumnError reports that the table lacks the column c.
func (s *sink) missingColumnError(c table.Column) error {
	if s.IsUpsert() {
		return fmt.Errorf("it has no column %s", c.Name)
	}
	id, line := s.IDColumns()
	return fmt.Errorf("it has no column %s: it needs %s bytea, %s integer, %s text", c.Name, id, line, c.Name)
}

// castExpr returns the SQL expression that converts the bytes sent for column c to this type.
func (t columnType) castExpr(c table.Column) (string, error) {
	text := "convert_from(" + c.Quoted() + ", 'UTF8')"
	switch {
	case t.name == "bytea":
		return c.Quoted(), nil
	// A column that holds the entire line (IsLine) must accept text.
	case c.IsLine() && !t.isJSON() && t.name != "text" && t.name != "character varying":
		return "", fmt.Errorf("its column %s is of type %s: it must be text, varchar, json, jsonb or bytea", c.Name, t.name)
	case t.emptyIsNull:
		text = "nullif(" + text + ", '')"
	}
	// A cast would ignore the unit of a type such as "interval day": it reads 1 as a second, whereas a literal in an INSERT
	// means a day. So call the type's input function, and pass it the modifier that holds the unit.
	if t.name == "interval" {
		return fmt.Sprintf("interval_in(textout(%s), 0, %d)", text, t.modifier), nil
	}
	if t.containerKind != "" {
		return t.fromJSONExpr(text), nil
	}
	return text + "::" + t.name, nil
}

// fromJSONExpr returns the SQL expression that parses text as an array, a composite value or an hstore. It accepts the
// JSON that to_json produces, and otherwise the type's own syntax, such as {1,2} or [0:1]={1,2}.
func (t columnType) fromJSONExpr(text string) string {
	isJSON := `%[1]s LIKE '[%%]'`
	if t.containerKind != "array" {
		isJSON = `%[1]s LIKE '{%%}'`
	}
	value := `(SELECT v FROM json_to_record(json_build_object('v', %[1]s::json)) AS j (v %[2]s))`
	switch {
	case t.containerKind == "hstore":
		value = `(SELECT coalesce(%[2]s(array_agg(j.key), array_agg(j.value)), '') FROM json_each_text(%[1]s::json) j)`
	case t.name == "json[]", t.name == "jsonb[]": // A nested JSON array is an element, not another dimension.
		value = `ARRAY(SELECT nullif(j.value::text, 'null') FROM json_array_elements(%[1]s::json) j)::%[2]s`
	}
	return fmt.Sprintf("CASE WHEN "+isJSON+" THEN "+value+" ELSE %[1]s::%[2]s END", text, t.name)
}

// columnType describes the Postgres type of a column.
type columnType struct {
	// name is the type without its length, such as varchar for varchar(5). A cast to the full type would silently truncate a
	// text that is too long, whereas the INSERT rejects it. For a type from CREATE DOMAIN, name is the underlying type.
	name          string
	modifier      int32  // the type's parameters, such as its length, as encoded in atttypmod
	roundingName  string // the full type of a number or a time with a precision, such as numeric(5,1); otherwise ""
	emptyIsNull   bool   // the type has no empty value, unlike text, bytes and JSON
	notNull       bool   // the column or its domain is NOT NULL
	supportsCopy  bool   // COPY stores the same value as an INSERT with a cast
	containerKind string // "array", "composite" or "hstore", which to_json does not print as strings; otherwise ""
}

func (t columnType) isJSON() bool { return t.name == "json" || t.name == "jsonb" }

// ensureTable creates the table if it does not exist, and returns the types of its columns by name.
func (s *sink) ensureTable(ctx context.Context) (map[string]columnType, error) {
	if err := s.resolveTableName(ctx); err != nil {
		return nil, err
	}
	types, err := s.loadColumnTypes(ctx)
	if pe, ok := errors.AsType[*pgconn.PgError](err); ok && pe.Code == "42P01" { // undefined_table
		if s.TakesColumnsFromTable() {
			return nil, s.SetTableColumns(nil)
		}
		fieldTypes, chooseErr := s.chooseFieldTypes(ctx)
		if chooseErr != nil {
			return nil, chooseErr
		}
		_, createErr := s.conn.Exec(ctx, s.CreateTableSQL(s.quotedTable, "bytea", fieldTypes))
		types, err = s.loadColumnTypes(ctx)
		if err != nil && createErr != nil { // If the table exists now, another node has created it, and our error does not matter.
			return nil, createErr
		}
	}
	return types, err
}

// resolveTableName sets quotedTable. The schema and table names are used as written, unless only their lower-case
// form exists.
func (s *sink) resolveTableName(ctx context.Context) error {
	parts := strings.Split(s.configuredTable, ".")
	for i, written := range parts {
		lower, lookupFunc := strings.ToLower(written), "to_regclass"
		if lower == written {
			continue
		}
		if i < len(parts)-1 {
			lookupFunc = "to_regnamespace"
		}
		var exactExists, lowerExists bool
		err := s.conn.QueryRow(ctx, "SELECT "+lookupFunc+"($1) IS NOT NULL, "+lookupFunc+"($2) IS NOT NULL",
			pgx.Identifier(parts[:i+1]).Sanitize(), append(pgx.Identifier(slices.Clone(parts[:i])), lower).Sanitize()).Scan(&exactExists, &lowerExists)
		switch {
		case err != nil:
			return err
		case exactExists && lowerExists:
			s.log.Warn("two names differ only in case: the sink uses the one that needs quotes", "sink", s.displayName, "uses", written, "other", lower)
		case lowerExists:
			parts[i] = lower
		}
	}
	s.quotedTable = pgx.Identifier(parts).Sanitize()
	return nil
}

// loadColumnTypes reads the types of the table's columns from the catalog, keyed by column name.
func (s *sink) loadColumnTypes(ctx context.Context) (map[string]columnType, error) {
	// The last expression that the query selects becomes columnType.supportsCopy. It is false in these cases:
	//
	//   - The table has rules, or the type has a user-defined cast (OID 16384 or higher). COPY ignores both.
	//   - The relation is a view or has row security. COPY fails on both.
	//   - The column is an interval array with a modifier. COPY parses its elements differently.
	//   - bytea_output is not hex. If the record ID column has the type text, COPY stores the ID in hex, but the INSERT
	//     stores it in the format of bytea_output.
	const query = `WITH RECURSIVE columns (name, type, modifier, required) AS (
			SELECT attname::text, atttypid, atttypmod, attnotnull FROM pg_attribute WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped
			UNION ALL SELECT name, typbasetype, greatest(modifier, typtypmod), required OR typnotnull
				FROM columns JOIN pg_type t ON t.oid = type WHERE typtype = 'd')
		SELECT name, format_type(type, -1), modifier,
			CASE WHEN modifier >= 0 AND typcategory IN ('D', 'N') THEN format_type(type, modifier) ELSE '' END, required,
			typcategory IN ('A', 'B', 'C', 'D', 'G', 'I', 'N', 'R', 'T') OR typname IN ('uuid', 'macaddr', 'macaddr8')
			OR typcategory = 'E' AND NOT EXISTS (SELECT FROM pg_enum WHERE enumtypid = type AND enumlabel = ''),
			CASE WHEN typcategory = 'A' THEN 'array' WHEN typtype = 'c' THEN 'composite' WHEN typname = 'hstore' THEN 'hstore' ELSE '' END,
			relkind IN ('r', 'p') AND NOT relhasrules AND NOT relrowsecurity AND current_setting('bytea_output') = 'hex'
			AND NOT (typelem = 'interval'::regtype AND modifier >= 0)
			AND NOT EXISTS (SELECT FROM pg_cast c WHERE castsource = 'text'::regtype AND casttarget = type AND castmethod = 'f' AND c.oid >= 16384)
		FROM columns JOIN pg_type t ON t.oid = type AND typtype <> 'd' JOIN pg_class r ON r.oid = $1::regclass`
	rows, err := s.conn.Query(ctx, query, s.quotedTable)
	if err != nil {
		return nil, err
	}
	types := make(map[string]columnType)
	var name string
	var typ columnType
	_, err = pgx.ForEachRow(rows, []any{&name, &typ.name, &typ.modifier, &typ.roundingName, &typ.notNull, &typ.emptyIsNull, &typ.containerKind, &typ.supportsCopy},
		func() error { types[name] = typ; return nil })
	return types, err
}
