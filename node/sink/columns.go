package sink

import "strings"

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

// orBody is the columns of a table for which none are given.
func orBody(columns []Column) []Column {
	if len(columns) == 0 {
		return []Column{{Name: "body"}}
	}
	return columns
}

// quoted is the column's name as SQL has it. It has no quotes.
func (c Column) quoted() string { return `"` + c.Name + `"` }
