package terminal

import (
	"strings"
	"unicode/utf8"
)

// Table is rows of cells under a head. A column whose head begins with > is set to the right.
type Table struct {
	rows [][]string
}

// NewTable returns a table with a head and no rows.
func NewTable(head ...string) *Table { return &Table{rows: [][]string{head}} }

// IsEmpty reports whether the table has only its head.
func (t *Table) IsEmpty() bool { return len(t.rows) == 1 }

// AddRow adds a row.
func (t *Table) AddRow(cells ...string) { t.rows = append(t.rows, cells) }

// Render sets the table with two spaces between columns, each line behind indent.
func (t *Table) Render(b *strings.Builder, indent string) {
	head := t.rows[0]
	right := make([]bool, len(head))
	width := make([]int, len(head))
	for i, h := range head {
		head[i], right[i] = strings.CutPrefix(h, ">")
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
			if right[i] {
				line += pad + cell + "  "
			} else {
				line += cell + pad + "  "
			}
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
}
