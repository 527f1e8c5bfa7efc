package table

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
)

// Config says which table a sink fills, and how.
type Config struct {
	Table   string
	Columns []Column // none = one column named body

	// Upsert names the Columns that are a unique key of the table, which then has no columns for the ID of a record. A line
	// with the key of an existing row updates that row, so the sink must get its records in order. A line without a value
	// for the key is a stream.Poison.
	Upsert []string

	// Endless has the sink wait for ever for a table that takes no row. Without it, the sink gives up after 5 minutes, or after 30 s
	// if the table has never taken one.
	Endless bool

	Role string       // "pipeline/role": the sink keeps its progress under this name in the table weir_seen
	Log  *slog.Logger // nil = discard
}

// Schema is the columns of a table and its unique key.
type Schema struct {
	Columns []Column
	Upsert  []string // nil: the key is the ID of the record and the number of the line
	fields  *fields
}

func schemaOf(cfg Config) Schema {
	columns := cfg.Columns
	if len(columns) == 0 {
		columns = []Column{{Name: "body"}}
	}
	return Schema{columns, cfg.Upsert, newFields(columns, cfg.Upsert)}
}

// RowValues returns the values of a row, which are valid until the next call. A line that does not fit the columns is a stream.Poison.
func (s Schema) RowValues(ctx context.Context, r *Row) ([]Value, error) { return s.fields.of(ctx, r) }

// SetColumnType says whether column i has a JSON type, in which a string keeps its quotes, whether it takes any bytes, and whether it
// refuses NULL.
func (s Schema) SetColumnType(i int, json, binary, noNULL bool) {
	s.fields.columns[i].asJSON = json
	s.fields.columns[i].binary = binary
	s.fields.columns[i].noNULL = noNULL
}

// IsUpsert reports whether a line updates the row that has its key.
func (s Schema) IsUpsert() bool { return len(s.Upsert) > 0 }

// FillsColumn reports whether an INSERT gives that column a value.
func (s Schema) FillsColumn(column string) bool {
	if id, line := s.IDColumns(); !s.IsUpsert() && (strings.EqualFold(column, id) || strings.EqualFold(column, line)) {
		return true
	}
	return slices.ContainsFunc(s.Columns, func(c Column) bool { return strings.EqualFold(c.Name, column) })
}

// KeySQL is the columns of the unique key, as SQL lists them.
func (s Schema) KeySQL() string {
	if s.IsUpsert() {
		return `"` + strings.Join(s.Upsert, `", "`) + `"`
	}
	id, line := s.IDColumns()
	return id + ", " + line
}

// DescribeKey is key for a message.
func (s Schema) DescribeKey() string {
	return strings.NewReplacer(`"`, "", ", ", " and ").Replace(s.KeySQL())
}

// ColumnListSQL is all columns that an INSERT fills, as SQL lists them.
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

// CreateTableSQL is the text that makes the table. ofID and ofJSON are the types of the record's ID and of fields.
func (s Schema) CreateTableSQL(table, ofID, ofJSON string) string {
	var columns []string
	if id, line := s.IDColumns(); !s.IsUpsert() {
		columns = append(columns, id+" "+ofID+" NOT NULL", line+" INTEGER NOT NULL")
	}
	for _, c := range s.Columns {
		switch {
		case c.IsLine():
			columns = append(columns, c.Quoted()+" TEXT NOT NULL")
		case c.JSON != "":
			columns = append(columns, c.Quoted()+" "+ofJSON)
		default:
			columns = append(columns, c.Quoted()+" TEXT")
		}
	}
	return fmt.Sprintf(`CREATE TABLE IF NOT EXISTS %s (%s, PRIMARY KEY (%s))`, table, strings.Join(columns, ", "), s.KeySQL())
}

// OnConflictSQL ends an INSERT.
func (s Schema) OnConflictSQL() string {
	var sets []string
	for _, c := range s.Columns {
		if s.IsUpsert() && !slices.Contains(s.Upsert, c.Name) {
			sets = append(sets, c.Quoted()+" = excluded."+c.Quoted())
		}
	}
	if len(sets) == 0 {
		return " ON CONFLICT (" + s.KeySQL() + ") DO NOTHING"
	}
	return " ON CONFLICT (" + s.KeySQL() + ") DO UPDATE SET " + strings.Join(sets, ", ")
}

// Column is a column of a table, beside id and line, and what a row has there.
type Column struct {
	Name   string
	Header string // the record's header of that name, NULL where it has none
	JSON   string // the field of that name of the line, a JSON object; NULL where it has none. It is a path: a.b, a.0 or ."a b".
}

// IsLine reports whether the column has the line itself.
func (c Column) IsLine() bool { return c.Header == "" && c.JSON == "" }

// IDColumns are the columns of the unique key: the record's ID, and the number of the line. They have other names in a table that
// has columns of these.
func (s Schema) IDColumns() (id, line string) {
	for _, c := range s.Columns {
		if name := strings.ToLower(c.Name); name == "id" || name == "line" {
			return "weir_id", "weir_line"
		}
	}
	return "id", "line"
}

// Quoted returns the column's name as an SQL identifier. The name itself must contain no quotes.
func (c Column) Quoted() string { return `"` + c.Name + `"` }
