package text

// An upsert sets a column to NULL if a line lacks its field. A CSV file with a renamed column would thus erase that column
// in every row that it updates. The header shows this in advance, so the reader rejects the file.

import (
	"encoding/json"
	"fmt"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/csv"
)

// An UpsertedField is a field of a tap's rows with which a sink overwrites a column, and that no role in between can add.
type UpsertedField struct{ Path, Sink, Column string }

// WithUpsertedFields returns a copy of c that rejects a CSV file whose header lacks one of the fields.
func WithUpsertedFields(c Config, fields []UpsertedField) Config {
	c.upsertedFields = fields
	return c
}

// checkUpsertedFields returns a *csv.RowError if no row of the file at path, which has the given columns, can have some
// upserted field.
func checkUpsertedFields(c Config, path string, columns []string) error {
	if len(c.upsertedFields) == 0 || len(columns) == 0 {
		return nil
	}
	row := make(map[string]string)
	for _, name := range columns {
		row[name] = ""
	}
	for _, column := range HiveColumns(c, path) {
		row[column.Name] = ""
	}
	sample, _ := json.Marshal(row) // cannot fail for strings
	for _, field := range c.upsertedFields {
		if fieldpath.Parse(field.Path).FindRaw(sample) == nil {
			return &csv.RowError{Why: fmt.Sprintf("has no column %q, so role %s would set its column %s to NULL: "+
				"fix the header, which has %.200s, or add a step that supplies the field",
				field.Path, field.Sink, field.Column, strings.Join(columns, ", "))}
		}
	}
	return nil
}
