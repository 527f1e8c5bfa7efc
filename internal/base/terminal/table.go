package terminal

import (
	"strings"
	"unicode/utf8"
)

// Table formats rows of text in aligned columns under a header. A column whose header begins with ">" is
// right-aligned.
type Table struct {
	rows [][]string // rows[0] is the header
}

// NewTable returns a table with the given header and no rows.
func NewTable(header ...string) *Table { return &Table{rows: [][]string{header}} }

// IsEmpty reports whether the table has no rows besides its header.
func (t *Table) IsEmpty() bool { return len(t.rows) == 1 }

// AddRow appends a row.
func (t *Table) AddRow(cells ...string) { t.rows = append(t.rows, cells) }

// Render writes the table to b, with two spaces between columns and indent at the start of each line.
func (t *Table) Render(b *strings.Builder, indent string) {
	header := t.rows[0]
	alignRight := make([]bool, len(header))
	width := make([]int, len(header))
	for i, h := range header {
		header[i], alignRight[i] = strings.CutPrefix(h, ">")
	}
	for _, row := range t.rows {
		for i, cell := range row {
			width[i] = max(width[i], utf8.RuneCountInString(cell))
		}
	}
	for _, row := range t.rows {
		line := indent
		for i, cell := range row {
			pad := strings.Repeat(" ", width[i]-utf8.RuneCountInString(cell))
			if alignRight[i] {
				line += pad + cell + "  "
			} else {
				line += cell + pad + "  "
			}
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
}
