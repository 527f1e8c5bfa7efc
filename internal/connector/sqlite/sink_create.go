package sqlite

// The sink creates a missing table when it opens the database, so that an empty input leaves a table too. The columns of JSON
// fields have no types then. The transaction with the first rows replaces that table by one whose types fit them. In a column
// without a type, the text "1" and the number 1 would be two keys.
//
// A table that has rows, or that the user has written or extended, is never replaced.

import (
	"context"
	"slices"
	"strings"

	"weir/internal/connector/table"
	"weir/internal/expr/jq"
)

// createTableSQL returns the statement that creates the table. types has those of the JSON fields' columns, and may be nil.
func (s *sink) createTableSQL(types map[string]string) string {
	return s.CreateTableSQL(s.quotedTable, "BLOB", types)
}

// declareTypes gives the columns the types of rows, if the table is still as the sink has created it.
func (ins *txInserter) declareTypes(ctx context.Context, rows []table.Row) error {
	if !slices.ContainsFunc(ins.Columns, func(c table.Column) bool { return c.JSON != "" }) || ins.TakesColumnsFromTable() {
		return nil
	}
	// SQLite stores a statement without its IF NOT EXISTS. The indexes and triggers of a user have statements of their own.
	untyped := strings.Replace(ins.createTableSQL(nil), "IF NOT EXISTS ", "", 1)
	query := `SELECT (SELECT group_concat(sql) FROM sqlite_schema WHERE tbl_name = ? COLLATE NOCASE) IS ?
		AND NOT EXISTS (SELECT 1 FROM ` + ins.quotedTable + `)`
	var isNew bool
	if err := ins.tx.QueryRowContext(ctx, query, strings.Trim(ins.quotedTable, `"`), untyped).Scan(&isNew); err != nil || !isNew {
		return err
	}
	if _, err := ins.tx.ExecContext(ctx, "DROP TABLE "+ins.quotedTable+"; "+ins.createTableSQL(ins.typesOf(ctx, rows))); err != nil {
		return err
	}
	return ins.loadTypeClasses(ctx, ins.tx.QueryRowContext)
}

// mixedTypes stands for values that no single type holds unchanged.
const mixedTypes = "mixed"

// typesOf returns the type of each column that holds its values in rows. A column of only nulls or of mixed values gets none, and
// so keeps the type of each value. A key is text then.
func (s *sink) typesOf(ctx context.Context, rows []table.Row) map[string]string {
	types := make(map[string]string)
	for i := range rows {
		values, _ := s.RowValues(ctx, &rows[i]) // The insert rejects a line that has no values.
		for column, v := range values {
			name := s.Columns[column].Name
			types[name] = commonType(types[name], typeOf(v))
		}
	}
	for name, declared := range types {
		if declared == mixedTypes && slices.Contains(s.Upsert, name) {
			types[name] = "TEXT"
		} else if declared == mixedTypes {
			delete(types, name)
		}
	}
	return types
}

// typeOf returns the type for one value, or "" if that says nothing about its column.
func typeOf(v table.Value) string {
	switch value := driverValue(v).(type) {
	case bool:
		return "BOOLEAN"
	case int64:
		return "BIGINT" // A key that is an INTEGER would become the rowid.
	case float64:
		return "REAL"
	case string:
		if v.Kind == jq.Number { // SQLite would round it.
			return mixedTypes
		} else if value == "NaN" || value == "Infinity" || value == "-Infinity" { // as taps spell those floats
			return ""
		}
		return "TEXT"
	case []byte:
		return mixedTypes
	}
	return ""
}

func commonType(a, b string) string {
	isNumber := func(name string) bool { return name == "BIGINT" || name == "REAL" || name == "NUMERIC" }
	switch {
	case a == "" || b == "" || a == b:
		return max(a, b)
	case isNumber(a) && isNumber(b):
		return "NUMERIC"
	}
	return mixedTypes
}
