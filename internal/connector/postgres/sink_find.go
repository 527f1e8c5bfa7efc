package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"weir/internal/connector/table"
)

// findSQL returns a query that selects, for each line, its number and the arguments of table.NewStoredRow. lines is the
// result of typedLinesSQL.
func (s *sink) findSQL(schema table.Schema, types map[string]columnType, lines string, comparesValues bool) string {
	var key, storedValues, lineValues []string
	for _, c := range schema.Columns {
		stored, line := comparedValuesSQL(c, types)
		storedValues, lineValues = append(storedValues, stored), append(lineValues, line)
		if !slices.Contains(schema.Upsert, c.Name) {
			continue
		}
		key = append(key, "coalesce("+stored+", "+line+")::text")
		lineValues[len(lineValues)-1] = stored // The key may be spelled differently.
	}
	keyText := key[0]
	if len(key) > 1 {
		keyText = "ROW(" + strings.Join(key, ", ") + ")::text"
	}
	content, sameValues := "ROW("+strings.Join(storedValues, ", ")+")", "false"
	if comparesValues { // Not every type has an equality operator, and a text would tell 5.5 from 5.50.
		sameValues = "to_jsonb(" + content + ") = to_jsonb(ROW(" + strings.Join(lineValues, ", ") + "))"
	}
	return fmt.Sprintf(`SELECT line."row number", %s, CASE WHEN num_nonnulls(t."%s") = 1 THEN %s::text END, %s
		FROM (SELECT "row number", %s) AS line LEFT JOIN %s t ON %s`,
		keyText, schema.Upsert[0], content, sameValues, lines, s.quotedTable, sameKeySQL(schema, types))
}

// comparedValuesSQL returns the expressions for a column of the stored row t and of the line.
func comparedValuesSQL(c table.Column, types map[string]columnType) (stored, line string) {
	return "t." + c.Quoted() + "::" + types[c.Name].name, "line." + c.Quoted() // The cast removes a domain, which may lack operators.
}

// sameKeySQL returns the condition that the stored row t has the key of the line.
func sameKeySQL(schema table.Schema, types map[string]columnType) string {
	var conditions []string
	for _, name := range schema.Upsert {
		stored, line := comparedValuesSQL(table.Column{Name: name}, types)
		if strings.Contains(types[name].name, ".") { // The type's operators may be outside the search path, as the type is.
			stored, line = "ARRAY["+stored+"]", "ARRAY["+line+"]"
		}
		conditions = append(conditions, stored+" = "+line)
	}
	return strings.Join(conditions, " AND ")
}

// findRows implements table.Transaction.FindRows.
func (s *sink) findRows(ctx context.Context, tx pgx.Tx, rows []table.Row, comparesValues bool) ([]table.StoredRow, error) {
	args, err := s.columnArrays(ctx, rows, table.AllColumns)
	if err != nil {
		return nil, err
	}
	query := s.stmts.find
	if comparesValues {
		query = s.stmts.findAndCompare
	}
	result, err := tx.Query(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	stored := make([]table.StoredRow, len(rows))
	var number int
	var key, content []byte
	var equalsLine bool
	_, err = pgx.ForEachRow(result, []any{&number, &key, &content, &equalsLine}, func() error {
		stored[number-1] = table.NewStoredRow(key, content, equalsLine)
		return nil
	})
	return stored, err
}
