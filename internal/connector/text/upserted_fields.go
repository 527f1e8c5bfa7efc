package text

// An upsert sets a column to NULL if a line lacks its field. An input with a renamed column would thus erase that column
// in every row that it updates. A header or a schema shows this in advance, so the reader rejects the input.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/csv"
)

// An UpsertedField is a field of a tap's rows with which a sink overwrites a column, and that no role in between can add.
type UpsertedField struct {
	Path, Sink, Column string
	IsOnlyKey          bool // the sink needs the field as its key, and overwrites no column whose field is missing
}

// WithUpsertedFields returns a copy of c that rejects an input whose header or schema lacks one of the fields.
func WithUpsertedFields(c Config, fields []UpsertedField) Config {
	c.upsertedFields = fields
	return c
}

// A SchemaColumn is a top-level field that all rows of an input have.
type SchemaColumn struct {
	Name string
	// Sample is a value with the same nested fields as the column's values, or nil if those differ from row to row.
	Sample any
}

// MissingUpsertedField returns "" if a row with the given columns can have all upserted fields. Otherwise it returns the
// rest of a sentence that starts with the name of the input. layout is "header" or "schema".
func MissingUpsertedField(c Config, layout string, columns []SchemaColumn) string {
	if len(c.upsertedFields) == 0 || len(columns) == 0 {
		return ""
	}
	row := make(map[string]any)
	var names []string
	for _, column := range columns {
		row[column.Name], names = column.Sample, append(names, column.Name)
	}
	sample, _ := json.Marshal(row) // cannot fail for strings and maps of them
	for _, field := range c.upsertedFields {
		path := fieldpath.Parse(field.Path)
		mayContain := func(column SchemaColumn) bool { return column.Sample == nil && path.Within(column.Name) }
		if path.FindRaw(sample) == nil && !slices.ContainsFunc(columns, mayContain) {
			harm := fmt.Sprintf("so role %s would set its column %s to NULL", field.Sink, field.Column)
			if field.IsOnlyKey {
				harm = fmt.Sprintf("by which role %s finds its rows", field.Sink)
			}
			return fmt.Sprintf("has no column %q, %s: fix the %s, which has %.200s, or add a step that supplies the field",
				field.Path, harm, layout, strings.Join(names, ", "))
		}
	}
	return ""
}

// checkUpsertedFields returns a *csv.RowError if the header of the CSV file at path lacks an upserted field.
func checkUpsertedFields(c Config, path string, header []string) error {
	var columns []SchemaColumn
	for _, name := range header {
		columns = append(columns, SchemaColumn{name, ""})
	}
	for _, column := range HiveColumns(c, path) {
		columns = append(columns, SchemaColumn{column.Name, ""})
	}
	if why := MissingUpsertedField(c, "header", columns); why != "" && len(header) > 0 {
		return &csv.RowError{Why: why}
	}
	return nil
}
