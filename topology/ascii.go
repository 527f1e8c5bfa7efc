package topology

import (
	"slices"
	"strings"
)

// asciiColumnsMax is the greatest width of a drawing, in characters: two terminals side by side.
const asciiColumnsMax = 160

// ASCII draws a graph. The graph must have no cycle.
//
//	        .-> facebook -.
//	parser -+             +-> merger -> database
//	        '-> twitter --'
//
// A line that ends in ^ or v joins the line that it meets. Lines that cross are not connected. If the graph cannot be drawn
// like this, or is too wide, ASCII returns its String.
func (g Graph) ASCII() string {
	if len(g.Edges) == 0 {
		return ""
	}
	d := newDrawing(g)
	a := &ascii{lines: make([][]byte, d.rows)}
	for i, column := range d.columns {
		a.roles(column)
		if i < len(d.columns)-1 && !a.gutter(column) || a.width > asciiColumnsMax {
			return g.String() + "\n"
		}
	}
	var b strings.Builder
	for _, line := range a.lines {
		b.WriteString(strings.TrimRight(string(line), " ") + "\n")
	}
	return b.String()
}

// ascii is a drawing that grows to the right.
type ascii struct {
	lines [][]byte
	width int
}

func (a *ascii) set(x, row int, c byte) {
	for len(a.lines[row]) <= x {
		a.lines[row] = append(a.lines[row], ' ')
	}
	a.lines[row][x] = c
	a.width = max(a.width, x+1)
}

// across draws a line from column from to before column to.
func (a *ascii) across(from, to, row int) {
	for x := from; x < to; x++ {
		a.set(x, row, '-')
	}
}

func (a *ascii) hasLine(x, row int) bool { return x < len(a.lines[row]) && a.lines[row][x] == '-' }

// roles draws the names of a column, and lines from them to its right end.
func (a *ascii) roles(column []*cell) {
	from, width := a.width, 0
	for _, c := range column {
		width = max(width, len(c.name))
	}
	end := from + width + 1
	for _, c := range column {
		at := from
		if c.name != "" {
			for _, char := range []byte(c.name + " ") {
				a.set(at, c.row, char)
				at++
			}
		}
		if len(c.next) > 0 {
			a.across(at, end, c.row)
		}
	}
	a.width = end
}

// bundle is a line between two columns that stands for several edges: from all of its sources to all of its targets.
type bundle struct {
	from, to []int // rows
	x        int   // of its vertical part; -1 = it has none
}

func (b *bundle) straight() bool { return len(b.from) == 1 && slices.Equal(b.from, b.to) }

// gutter draws the lines from a column to the next. It returns false if they would overlap.
func (a *ascii) gutter(column []*cell) bool {
	bundles, ok := inOrder(bundlesOf(column))
	if !ok {
		return false
	}
	left, x := a.width, a.width+1
	for _, b := range bundles {
		if b.x = -1; !b.straight() {
			b.x = x
			x += 2
		}
	}
	arrow := x
	for _, b := range bundles {
		from, to := b.x, b.x+1
		if b.straight() {
			from, to = arrow, arrow
		}
		for _, row := range b.from {
			a.across(left, from, row)
		}
		for _, row := range b.to {
			a.across(to, arrow, row)
		}
	}
	for _, b := range bundles {
		if b.x >= 0 && !a.vertical(b) {
			return false
		}
	}
	for _, c := range column {
		for _, to := range c.next {
			if to.name == "" {
				a.across(arrow, arrow+2, to.row)
				continue
			}
			a.set(arrow, to.row, '>')
			a.set(arrow+1, to.row, ' ')
		}
	}
	a.width = arrow + 2
	return true
}

// vertical draws the vertical part of a bundle. It returns false if this part would seem to be connected with another line.
func (a *ascii) vertical(b *bundle) bool {
	rows := slices.Concat(b.from, b.to)
	top, bottom := slices.Min(rows), slices.Max(rows)
	for row := top; row <= bottom; row++ {
		from, to := slices.Contains(b.from, row), slices.Contains(b.to, row)
		char := byte('+')
		switch foreign := a.hasLine(b.x, row); {
		case !from && !to:
			char = '|'
		case foreign && (from || row != top && row != bottom):
			return false
		case foreign && row == top:
			char = '^'
		case foreign:
			char = 'v'
		case from && to || row != top && row != bottom:
		case row == top:
			char = '.'
		default:
			char = '\''
		}
		a.set(b.x, row, char)
	}
	return true
}

// bundlesOf returns the bundles from a column to the next. Sources with the same targets share one.
func bundlesOf(column []*cell) (bundles []*bundle) {
	for _, c := range column {
		var to []int
		for _, next := range c.next {
			to = append(to, next.row)
		}
		slices.Sort(to)
		i := slices.IndexFunc(bundles, func(b *bundle) bool { return slices.Equal(b.to, to) })
		switch {
		case len(to) == 0:
		case i >= 0:
			bundles[i].from = append(bundles[i].from, c.row)
		default:
			bundles = append(bundles, &bundle{from: []int{c.row}, to: to})
		}
	}
	return bundles
}

// before reports whether b must be to the left of other: b starts in a row where other ends.
func (b *bundle) before(other *bundle) bool {
	return b != other && !b.straight() &&
		slices.ContainsFunc(b.from, func(row int) bool { return slices.Contains(other.to, row) })
}

// inOrder sorts bundles from left to right. ok is false if lines would overlap in every order.
func inOrder(bundles []*bundle) (sorted []*bundle, ok bool) {
	if len(bundles) > asciiColumnsMax {
		return nil, false
	}
	for len(bundles) > 0 {
		i := slices.IndexFunc(bundles, func(b *bundle) bool {
			return b.straight() || !slices.ContainsFunc(bundles, func(other *bundle) bool { return other.before(b) })
		})
		if i < 0 {
			return nil, false
		}
		sorted = append(sorted, bundles[i])
		bundles = slices.Delete(bundles, i, i+1)
	}
	return sorted, true
}
