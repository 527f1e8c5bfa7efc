package sink

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
)

// TableConfig says which table a sink fills, and how.
type TableConfig struct {
	Table   string
	Columns []Column // none = one column named body

	// Upsert names the Columns that are a unique key of the table, which then has no columns for the ID of a record. A line
	// with the key of an existing row updates that row, so the sink must get its records in order. A line without a value
	// for the key is a stream.Poison.
	Upsert []string

	// Endless has the sink wait for ever for a table that takes no row. Without it, the sink gives up after 5 minutes, or after 30 s
	// if the table has never taken one.
	Endless bool

	Role string       // "pipeline/role": with Upsert, the sink keeps its progress under this name in the table weir_seen
	Log  *slog.Logger // nil = discard
}

// schema is the columns of a table and its unique key.
type schema struct {
	columns []Column
	upsert  []string // nil: the key is the ID of the record and the number of the line
	fields  *fields
}

func shapeOf(cfg TableConfig) schema {
	columns := cfg.Columns
	if len(columns) == 0 {
		columns = []Column{{Name: "body"}}
	}
	return schema{columns, cfg.Upsert, newFields(columns, cfg.Upsert)}
}

func (s schema) upserts() bool { return len(s.upsert) > 0 }

// fills reports whether an INSERT gives that column a value.
func (s schema) fills(column string) bool {
	if id, line := keys(s.columns); !s.upserts() && (strings.EqualFold(column, id) || strings.EqualFold(column, line)) {
		return true
	}
	return slices.ContainsFunc(s.columns, func(c Column) bool { return strings.EqualFold(c.Name, column) })
}

// key is the columns of the unique key, as SQL lists them.
func (s schema) key() string {
	if s.upserts() {
		return `"` + strings.Join(s.upsert, `", "`) + `"`
	}
	id, line := keys(s.columns)
	return id + ", " + line
}

// keyInWords is key for a message.
func (s schema) keyInWords() string {
	return strings.NewReplacer(`"`, "", ", ", " and ").Replace(s.key())
}

// names is all columns that an INSERT fills, as SQL lists them.
func (s schema) names() string {
	var names []string
	if !s.upserts() {
		names = append(names, s.key())
	}
	for _, c := range s.columns {
		names = append(names, c.quoted())
	}
	return strings.Join(names, ", ")
}

// create is the text that makes the table. ofID and ofJSON are the types of the record's ID and of fields.
func (s schema) create(table, ofID, ofJSON string) string {
	var columns []string
	if id, line := keys(s.columns); !s.upserts() {
		columns = append(columns, id+" "+ofID+" NOT NULL", line+" INTEGER NOT NULL")
	}
	for _, c := range s.columns {
		switch {
		case c.isLine():
			columns = append(columns, c.quoted()+" TEXT NOT NULL")
		case c.JSON != "":
			columns = append(columns, c.quoted()+" "+ofJSON)
		default:
			columns = append(columns, c.quoted()+" TEXT")
		}
	}
	return fmt.Sprintf(`CREATE TABLE IF NOT EXISTS %s (%s, PRIMARY KEY (%s))`, table, strings.Join(columns, ", "), s.key())
}

// onConflict ends an INSERT.
func (s schema) onConflict() string {
	var sets []string
	for _, c := range s.columns {
		if s.upserts() && !slices.Contains(s.upsert, c.Name) {
			sets = append(sets, c.quoted()+" = excluded."+c.quoted())
		}
	}
	if len(sets) == 0 {
		return " ON CONFLICT (" + s.key() + ") DO NOTHING"
	}
	return " ON CONFLICT (" + s.key() + ") DO UPDATE SET " + strings.Join(sets, ", ")
}

// checker is the check of a transaction.
func (s schema) checker(ctx context.Context) func(*row) error {
	return func(r *row) error {
		_, err := s.fields.of(ctx, r)
		return err
	}
}

// Column is a column of a table, beside id and line, and what a row has there.
type Column struct {
	Name   string
	Header string // the record's header of that name, NULL where it has none
	JSON   string // the field of that name of the line, a JSON object; NULL where it has none. It is a path: a.b, a.0 or ."a b".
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

// quoted is the column's name as SQL has it. It has no quotes.
func (c Column) quoted() string { return `"` + c.Name + `"` }
