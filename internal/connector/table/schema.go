package table

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"weir/internal/connector"
)

// Config specifies the table that a Postgres or SQLite sink fills, and how lines map to its columns. Each line becomes a
// row. By default the table has two more columns, the record's ID and the line's number, which form its unique key.
type Config struct {
	Table string
	// If Columns is empty, an upsert takes them from the table (field_upsert.go). Other sinks then have one column, named body.
	Columns []Column

	// Upsert, if set, names the Columns that form the unique key instead, and the two default columns are left out. A line
	// with the key of an existing row updates that row, so the sink must receive its records in order. A line that has no
	// value for the key fails with a stream.Poison error, and becomes a dead letter.
	Upsert []string

	// Endless is true if the input is unbounded. If writes to the table keep failing, the sink then retries forever.
	// Otherwise it gives up after 5 minutes, or after 30 s if no write has ever succeeded.
	Endless bool

	// Role is the sink's name, as "pipeline/role". The sink stores its dedup set under this name in a table of its own,
	// weir_seen.
	Role string
	Log  *slog.Logger // nil discards the log

	// InputTables is that of connector.SinkEnv, from which the Postgres sink takes the types of a new table.
	InputTables func(ctx context.Context, maxFiles int) ([]connector.InputTable, error)
	Rows        connector.RowOrigin
}

// Schema describes the columns and the unique key of a sink's table, and generates the SQL that Postgres and SQLite
// have in common.
type Schema struct {
	Columns   []Column
	Upsert    []string // if nil, the key consists of the record ID and the line number
	extractor *valueExtractor
}

func newSchema(cfg Config) Schema {
	columns := cfg.Columns
	var matcher *fieldMatcher
	if len(columns) == 0 && len(cfg.Upsert) > 0 {
		matcher = &fieldMatcher{keyFields: cfg.Upsert, values: make([][]byte, len(cfg.Upsert))}
		for _, name := range cfg.Upsert {
			columns = append(columns, Column{Name: name, JSON: name})
		}
	} else if len(columns) == 0 {
		columns = []Column{{Name: "body"}}
	}
	return Schema{columns, cfg.Upsert, newValueExtractor(columns, cfg.Upsert, matcher)}
}

// RowValues returns the column values of a row. They are valid until the next call. If the line does not fit the
// columns, the error is a stream.Poison.
func (s Schema) RowValues(ctx context.Context, r *Row) ([]Value, error) {
	return s.extractor.extractValues(ctx, r)
}

// SetColumnType records the type that column i has in the database. isJSON means a JSON type, so a string value is
// stored as JSON, with its quotes. isBinary means that the column accepts any bytes, and notNull that it is NOT NULL.
func (s Schema) SetColumnType(i int, isJSON, isBinary, notNull bool) {
	s.extractor.columns[i].isJSONType = isJSON
	s.extractor.columns[i].isBinaryType = isBinary
	s.extractor.columns[i].notNull = notNull
}

// SetHoldsNaN records whether column i has a type of numbers that includes NaN.
func (s Schema) SetHoldsNaN(i int, holdsNaN bool) { s.extractor.columns[i].holdsNaN = holdsNaN }

// SetIsInterval records whether column i holds durations.
func (s Schema) SetIsInterval(i int, isInterval bool) { s.extractor.columns[i].isInterval = isInterval }

// IsUpsert reports whether a line updates the existing row that has its key.
func (s Schema) IsUpsert() bool { return len(s.Upsert) > 0 }

// FillsColumn reports whether the sink's INSERT provides a value for the column.
func (s Schema) FillsColumn(column string) bool {
	if id, line := s.IDColumns(); !s.IsUpsert() && (strings.EqualFold(column, id) || strings.EqualFold(column, line)) {
		return true
	}
	return slices.ContainsFunc(s.Columns, func(c Column) bool { return strings.EqualFold(c.Name, column) })
}

// KeySQL returns the columns of the unique key as an SQL list.
func (s Schema) KeySQL() string {
	if s.IsUpsert() {
		return `"` + strings.Join(s.Upsert, `", "`) + `"`
	}
	id, line := s.IDColumns()
	return id + ", " + line
}

// DescribeKey returns the columns of the unique key for use in a message, as in "id and line".
func (s Schema) DescribeKey() string {
	return strings.NewReplacer(`"`, "", ", ", " and ").Replace(s.KeySQL())
}

// ColumnListSQL returns all columns that the sink's INSERT fills, as an SQL list.
func (s Schema) ColumnListSQL() string {
	var names []string
	if !s.IsUpsert() {
		names = append(names, s.KeySQL())
	}
	for _, c := range s.Columns {
		names = append(names, c.Quoted())
	}
	return strings.Join(names, ", ")
}

// CreateTableSQL returns the statement that creates the table if it is missing. idType is the SQL type of the record
// ID, and fieldTypes has those of the columns that hold JSON fields, by name.
func (s Schema) CreateTableSQL(table, idType string, fieldTypes map[string]string) string {
	var columns []string
	if id, line := s.IDColumns(); !s.IsUpsert() {
		columns = append(columns, id+" "+idType+" NOT NULL", line+" INTEGER NOT NULL")
	}
	for _, c := range s.Columns {
		switch {
		case c.IsLine(): // the column holds the entire line, and not a header or a field
			columns = append(columns, c.Quoted()+" TEXT NOT NULL")
		case c.JSON != "":
			columns = append(columns, c.Quoted()+" "+fieldTypes[c.Name])
		default:
			columns = append(columns, c.Quoted()+" TEXT")
		}
	}
	return fmt.Sprintf(`CREATE TABLE IF NOT EXISTS %s (%s, PRIMARY KEY (%s))`, table, strings.Join(columns, ", "), s.KeySQL())
}

// OnConflictSQL returns the ON CONFLICT clause of the sink's INSERT. It updates the non-key columns for an upsert, and
// otherwise skips the row.
func (s Schema) OnConflictSQL() string {
	var assignments []string
	for _, c := range s.Columns {
		if s.IsUpsert() && !slices.Contains(s.Upsert, c.Name) {
			assignments = append(assignments, c.Quoted()+" = excluded."+c.Quoted())
		}
	}
	if len(assignments) == 0 {
		return s.SkipOnConflictSQL()
	}
	return " ON CONFLICT (" + s.KeySQL() + ") DO UPDATE SET " + strings.Join(assignments, ", ")
}

// SkipOnConflictSQL returns the ON CONFLICT clause that leaves an existing row alone.
func (s Schema) SkipOnConflictSQL() string { return " ON CONFLICT (" + s.KeySQL() + ") DO NOTHING" }

// Column is a column of a table, other than the record ID and the line number, together with the source of its value.
// If neither Header nor JSON is set, the column holds the line itself.
type Column struct {
	Name string
	// Header selects a header of the record. The column is NULL if the record lacks it.
	Header string
	// JSON selects a field of the line, which must be a JSON object. It is a path such as a.b, a.0 or ."a b". The column
	// is NULL if the line lacks that field.
	JSON string
}

// IsLine reports whether the column holds the line itself.
func (c Column) IsLine() bool { return c.Header == "" && c.JSON == "" }

// IDColumns returns the names of the two columns that form the default unique key: the record ID and the line number.
// They get a prefix if one of the configured columns is itself named id or line.
func (s Schema) IDColumns() (id, line string) {
	for _, c := range s.Columns {
		if name := strings.ToLower(c.Name); name == "id" || name == "line" {
			return "weir_id", "weir_line"
		}
	}
	return "id", "line"
}

// Quoted returns the column's name as an SQL identifier.
func (c Column) Quoted() string { return `"` + strings.ReplaceAll(c.Name, `"`, `""`) + `"` }
