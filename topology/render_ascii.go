package topology

import (
	"slices"
	"strings"
)

// maxASCIIWidth is the maximum width of an ASCII diagram, in characters. It equals two terminals side by side.
const maxASCIIWidth = 160

// ASCII renders the graph as a text diagram for terminals. The graph must be acyclic.
//
//	        .-> facebook -.
//	parser -+             +-> merger -> database
//	        '-> twitter --'
//
// A line that ends in ^ or v joins the line that it meets. Lines that cross are not connected. If the diagram would
// be ambiguous or too wide, ASCII falls back to the graph's String form.
func (g Graph) ASCII() string {
	if len(g.Edges) == 0 {
		return ""
	}
	// Assign each role to a column and a row, so that all edges point to the right.
	grid := newLayeredGraph(g)
	a := &asciiCanvas{lines: make([][]byte, grid.numRows)}
	for i, column := range grid.columns {
		a.drawNames(column)
		if i < len(grid.columns)-1 && !a.drawConnectors(column) || a.width > maxASCIIWidth {
			return g.String() + "\n"
		}
	}
	var b strings.Builder
	for _, line := range a.lines {
		b.WriteString(strings.TrimRight(string(line), " ") + "\n")
	}
	return b.String()
}

// asciiCanvas is a grid of characters that is filled from left to right. Each column of role names is followed by
// the connectors that lead to the next column.
type asciiCanvas struct {
	lines [][]byte // one slice per row, extended on demand
	width int      // characters used so far; the next column starts here
}

func (a *asciiCanvas) set(x, row int, c byte) {
	for len(a.lines[row]) <= x {
		a.lines[row] = append(a.lines[row], ' ')
	}
	a.lines[row][x] = c
	a.width = max(a.width, x+1)
}

// drawHorizontal draws a horizontal line in a row, over the x range [from, to).
func (a *asciiCanvas) drawHorizontal(from, to, row int) {
	for x := from; x < to; x++ {
		a.set(x, row, '-')
	}
}

func (a *asciiCanvas) hasHorizontalLine(x, row int) bool {
	return x < len(a.lines[row]) && a.lines[row][x] == '-'
}

// drawNames writes the names of a column, and extends each cell that has outgoing edges with a line to the column's
// right edge. A cell without a name is a placeholder, which carries a longer edge through the column.
func (a *asciiCanvas) drawNames(column []*gridCell) {
	from, width := a.width, 0
	for _, c := range column {
		width = max(width, len(c.name))
	}
	end := from + width + 1
	for _, c := range column {
		x := from
		if c.name != "" {
			for _, char := range []byte(c.name + " ") {
				a.set(x, c.row, char)
				x++
			}
		}
		if len(c.next) > 0 {
			a.drawHorizontal(x, end, c.row)
		}
	}
	a.width = end
}

// connector is a set of joined lines between two adjacent columns. It represents an edge from each of its source rows
// to each of its target rows.
type connector struct {
	sourceRows, targetRows []int
	verticalX              int // x position of the vertical segment, or -1 if the connector has none
}

// isStraight reports whether the connector is a single horizontal line, which needs no vertical segment.
func (conn *connector) isStraight() bool {
	return len(conn.sourceRows) == 1 && slices.Equal(conn.sourceRows, conn.targetRows)
}

// drawConnectors draws the lines and arrowheads from a column to the next one. It returns false if lines would
// overlap.
func (a *asciiCanvas) drawConnectors(column []*gridCell) bool {
	connectors, ok := sortConnectors(groupConnectors(column))
	if !ok {
		return false
	}
	left, x := a.width, a.width+1
	for _, conn := range connectors {
		if conn.verticalX = -1; !conn.isStraight() {
			conn.verticalX = x
			x += 2
		}
	}
	arrowX := x
	for _, conn := range connectors {
		from, to := conn.verticalX, conn.verticalX+1
		if conn.isStraight() {
			from, to = arrowX, arrowX
		}
		for _, row := range conn.sourceRows {
			a.drawHorizontal(left, from, row)
		}
		for _, row := range conn.targetRows {
			a.drawHorizontal(to, arrowX, row)
		}
	}
	for _, conn := range connectors {
		if conn.verticalX >= 0 && !a.drawVertical(conn) {
			return false
		}
	}
	for _, c := range column {
		for _, to := range c.next {
			if to.name == "" { // a placeholder cell gets no arrowhead, because the edge continues
				a.drawHorizontal(arrowX, arrowX+2, to.row)
				continue
			}
			a.set(arrowX, to.row, '>')
			a.set(arrowX+1, to.row, ' ')
		}
	}
	a.width = arrowX + 2
	return true
}

// drawVertical draws the vertical segment of a connector, with its corners and junctions. It returns false if the
// segment would appear to be connected to an unrelated line.
func (a *asciiCanvas) drawVertical(conn *connector) bool {
	rows := slices.Concat(conn.sourceRows, conn.targetRows)
	top, bottom := slices.Min(rows), slices.Max(rows)
	for row := top; row <= bottom; row++ {
		isSource, isTarget := slices.Contains(conn.sourceRows, row), slices.Contains(conn.targetRows, row)
		char := byte('+')
		switch meetsOtherLine := a.hasHorizontalLine(conn.verticalX, row); {
		case !isSource && !isTarget:
			char = '|'
		case meetsOtherLine && (isSource || row != top && row != bottom):
			return false
		case meetsOtherLine && row == top:
			char = '^'
		case meetsOtherLine:
			char = 'v'
		case isSource && isTarget || row != top && row != bottom: // a junction, which keeps the '+'
		case row == top:
			char = '.'
		default:
			char = '\''
		}
		a.set(conn.verticalX, row, char)
	}
	return true
}

// groupConnectors groups the edges from a column to the next one into connectors. Sources with identical targets share
// a connector.
func groupConnectors(column []*gridCell) (connectors []*connector) {
	for _, c := range column {
		var targetRows []int
		for _, next := range c.next {
			targetRows = append(targetRows, next.row)
		}
		slices.Sort(targetRows)
		i := slices.IndexFunc(connectors, func(conn *connector) bool { return slices.Equal(conn.targetRows, targetRows) })
		switch {
		case len(targetRows) == 0:
		case i >= 0:
			connectors[i].sourceRows = append(connectors[i].sourceRows, c.row)
		default:
			connectors = append(connectors, &connector{sourceRows: []int{c.row}, targetRows: targetRows})
		}
	}
	return connectors
}

// mustPrecede reports whether conn must be drawn to the left of other, because conn starts in a row in which other ends.
func (conn *connector) mustPrecede(other *connector) bool {
	return conn != other && !conn.isStraight() &&
		slices.ContainsFunc(conn.sourceRows, func(row int) bool { return slices.Contains(other.targetRows, row) })
}

// sortConnectors orders connectors from left to right so that their horizontal lines do not overlap. ok is false if
// there is no such order, or if there are more connectors than could fit into a diagram.
func sortConnectors(connectors []*connector) (sorted []*connector, ok bool) {
	if len(connectors) > maxASCIIWidth {
		return nil, false
	}
	for len(connectors) > 0 {
		i := slices.IndexFunc(connectors, func(conn *connector) bool {
			return conn.isStraight() || !slices.ContainsFunc(connectors, func(other *connector) bool { return other.mustPrecede(conn) })
		})
		if i < 0 {
			return nil, false
		}
		sorted = append(sorted, connectors[i])
		connectors = slices.Delete(connectors, i, i+1)
	}
	return sorted, true
}
