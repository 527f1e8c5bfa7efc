package topology

import (
	"slices"
	"strings"
)

// maxASCIIWidth is the maximum width of an ASCII diagram, in characters: twice that of an 80-column terminal.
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
	// Assign each role to a cell of a grid, so that all edges point to the right. An edge leads from a cell to one of its
	// next cells, which are in the following column.
	grid := newLayeredGraph(g)
	a := &asciiCanvas{rows: make([][]byte, grid.numRows)}
	for i, column := range grid.columns {
		a.drawNames(column)
		if i < len(grid.columns)-1 && !a.drawEdges(column) || a.width > maxASCIIWidth {
			return g.String() + "\n"
		}
	}
	var b strings.Builder
	for _, row := range a.rows {
		b.WriteString(strings.TrimRight(string(row), " ") + "\n")
	}
	return b.String()
}

// asciiCanvas is a grid of characters that is filled from left to right. Each column of role names is followed by
// the lines of the edges that lead to the next column.
type asciiCanvas struct {
	rows  [][]byte // each is extended on demand
	width int      // characters used so far; the next column starts here
}

func (a *asciiCanvas) set(x, row int, c byte) {
	for len(a.rows[row]) <= x {
		a.rows[row] = append(a.rows[row], ' ')
	}
	a.rows[row][x] = c
	a.width = max(a.width, x+1)
}

// drawHorizontal draws a horizontal line in a row, over the x range [from, to).
func (a *asciiCanvas) drawHorizontal(from, to, row int) {
	for x := from; x < to; x++ {
		a.set(x, row, '-')
	}
}

func (a *asciiCanvas) hasHorizontalLine(x, row int) bool {
	return x < len(a.rows[row]) && a.rows[row][x] == '-'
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

// edgeGroup is a set of edges between two adjacent columns that are drawn as joined lines. It has an edge from each of
// its source rows to each of its target rows.
type edgeGroup struct {
	sourceRows, targetRows []int
	verticalX              int // x position of the vertical segment that joins the rows, or -1 if the group has none
}

// isStraight reports whether the group is a single horizontal line, which needs no vertical segment.
func (group *edgeGroup) isStraight() bool {
	return len(group.sourceRows) == 1 && slices.Equal(group.sourceRows, group.targetRows)
}

// drawEdges draws the lines and arrowheads from a column to the next one. It returns false if lines would overlap.
func (a *asciiCanvas) drawEdges(column []*gridCell) bool {
	groups, ok := sortEdgeGroups(groupEdges(column))
	if !ok {
		return false
	}
	left, x := a.width, a.width+1
	for _, group := range groups {
		if group.verticalX = -1; !group.isStraight() {
			group.verticalX = x
			x += 2
		}
	}
	arrowX := x
	for _, group := range groups {
		sourceEndX, targetStartX := group.verticalX, group.verticalX+1
		if group.isStraight() {
			sourceEndX, targetStartX = arrowX, arrowX
		}
		for _, row := range group.sourceRows {
			a.drawHorizontal(left, sourceEndX, row)
		}
		for _, row := range group.targetRows {
			a.drawHorizontal(targetStartX, arrowX, row)
		}
	}
	for _, group := range groups {
		if group.verticalX >= 0 && !a.drawVertical(group) {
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

// drawVertical draws the vertical segment of an edge group, with its corners and junctions. It returns false if the
// segment would appear to be connected to an unrelated line.
func (a *asciiCanvas) drawVertical(group *edgeGroup) bool {
	rows := slices.Concat(group.sourceRows, group.targetRows)
	top, bottom := slices.Min(rows), slices.Max(rows)
	for row := top; row <= bottom; row++ {
		isSource, isTarget := slices.Contains(group.sourceRows, row), slices.Contains(group.targetRows, row)
		char := byte('+')
		switch meetsOtherLine := a.hasHorizontalLine(group.verticalX, row); {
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
		a.set(group.verticalX, row, char)
	}
	return true
}

// groupEdges groups the edges from a column to the next one. Sources with identical targets share a group.
func groupEdges(column []*gridCell) (groups []*edgeGroup) {
	for _, c := range column {
		var targetRows []int
		for _, next := range c.next {
			targetRows = append(targetRows, next.row)
		}
		slices.Sort(targetRows)
		i := slices.IndexFunc(groups, func(group *edgeGroup) bool { return slices.Equal(group.targetRows, targetRows) })
		switch {
		case len(targetRows) == 0:
		case i >= 0:
			groups[i].sourceRows = append(groups[i].sourceRows, c.row)
		default:
			groups = append(groups, &edgeGroup{sourceRows: []int{c.row}, targetRows: targetRows})
		}
	}
	return groups
}

// mustPrecede reports whether the vertical segment of group must be to the left of that of other. That is so if group
// starts in a row in which other ends, because their horizontal lines in that row would otherwise overlap.
func (group *edgeGroup) mustPrecede(other *edgeGroup) bool {
	return group != other && !group.isStraight() &&
		slices.ContainsFunc(group.sourceRows, func(row int) bool { return slices.Contains(other.targetRows, row) })
}

// sortEdgeGroups orders groups from left to right so that their horizontal lines do not overlap. ok is false if there
// is no such order, or if there are more groups than could fit into a diagram.
func sortEdgeGroups(groups []*edgeGroup) (sorted []*edgeGroup, ok bool) {
	if len(groups) > maxASCIIWidth {
		return nil, false
	}
	for len(groups) > 0 {
		i := slices.IndexFunc(groups, func(group *edgeGroup) bool {
			return group.isStraight() || !slices.ContainsFunc(groups, func(other *edgeGroup) bool { return other.mustPrecede(group) })
		})
		if i < 0 {
			return nil, false
		}
		sorted = append(sorted, groups[i])
		groups = slices.Delete(groups, i, i+1)
	}
	return sorted, true
}
