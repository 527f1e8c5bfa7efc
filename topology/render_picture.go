package topology

import (
	"fmt"
	"unicode/utf8"
)

// Picture is the geometry of a graph diagram: the positions of its boxes and lines, in pixels. Graph.SVG renders
// it, and it can be sent as JSON to a client that does its own rendering.
type Picture struct {
	Width  int    `json:"width"`
	Height int    `json:"height"`
	Boxes  []Box  `json:"boxes"`
	Lines  []Line `json:"lines"`
}

// Box is the rectangle of a role, or of a port (a named output), which is drawn below its role.
type Box struct {
	Name   string `json:"name"`           // "role" or "role.port"
	Kind   string `json:"kind,omitempty"` // "start" (a role without inputs), "end" (without outputs), "port", or ""
	X      int    `json:"x"`
	Y      int    `json:"y"`
	Width  int    `json:"width"`
	Height int    `json:"height"`
}

// Line is the drawing of an edge. It consists of straight segments and curves.
type Line struct {
	From string `json:"from"` // "role" or "role.port"
	To   string `json:"to"`
	Path string `json:"path"` // SVG path data
	// X and Y give a point where a label fits: the middle of the curve that is nearest to To.
	X int `json:"x"`
	Y int `json:"y"`
}

// Measures holds the dimensions with which a Picture is laid out, in pixels. The boxes sit on a grid, and edges run from
// one column to a later one. If Down is set, the grid is transposed, so that each column appears as a horizontal band.
type Measures struct {
	Down bool // vertical orientation: edges run top to bottom, for narrow screens
	// Row is the distance between two rows of the grid. The roles of a column are at least two rows apart, which leaves a row
	// for a port. Row is ignored if Down is set.
	Row     int
	Box     int     // height of a role's box
	Port    int     // height of a port's box
	Char    float64 // width of a character
	Padding int     // on each side of a name
	Least   int     // minimum width of a role's box
	Gutter  int     // gap between two columns of the grid
	Margin  int     // blank space around the diagram
}

// Picture lays out the graph with the given dimensions. The graph must be acyclic.
func (g Graph) Picture(m Measures) Picture {
	if len(g.Edges) == 0 {
		return Picture{}
	}
	// newLayeredGraph assigns each role and port to a cell of the grid. An edge that spans several columns also gets an
	// unnamed dummy cell in each column that it crosses.
	grid := newLayeredGraph(g)
	l := m.newPixelLayout(grid)
	totalCrossSize := (grid.numRows-1)*l.rowPitch + l.maxCrossSize + 2*m.Margin
	p := Picture{Width: l.columnEnd[len(l.columnEnd)-1] + m.Margin, Height: totalCrossSize}
	if m.Down {
		p.Width, p.Height = p.Height, p.Width
	}
	for _, column := range grid.columns {
		for _, c := range column {
			if c.name != "" { // a dummy cell has no box
				p.Boxes = append(p.Boxes, l.cellBox(c))
			}
		}
	}
	for _, e := range g.Edges {
		p.Lines = append(p.Lines, l.edgeLine(e, grid.cellsByName[e.Source()], grid.cellsByName[e.To]))
	}
	return p
}

// pixelLayout converts the grid positions of a layeredGraph to pixels. To support both orientations, it works with
// a main axis, along which the edges run, and a cross axis at right angles to it.
type pixelLayout struct {
	Measures
	columnStart, columnEnd []int // extent of each column on the main axis
	rowPitch, maxCrossSize int   // distance between rows, and size of the largest box, on the cross axis
}

func (m Measures) newPixelLayout(grid *layeredGraph) pixelLayout {
	l := pixelLayout{Measures: m, rowPitch: m.Row, maxCrossSize: m.Box}
	start := m.Margin
	for _, column := range grid.columns {
		end := start
		for _, c := range column {
			end = max(end, start+l.mainSize(c))
			if m.Down {
				l.maxCrossSize = max(l.maxCrossSize, m.boxWidth(c))
			}
		}
		l.columnStart, l.columnEnd = append(l.columnStart, start), append(l.columnEnd, end)
		start = end + m.Gutter
	}
	if m.Down {
		// Boxes are now side by side, so neighboring roles, which are rowSpacing rows apart, need space for the widest box.
		l.rowPitch = (l.maxCrossSize + m.Padding) / rowSpacing
	}
	return l
}

// mainSize returns the size of a cell along the main axis. If edges run top to bottom, a port's size includes the
// box of its role, so that the port is drawn below it.
func (l pixelLayout) mainSize(c *gridCell) int {
	switch {
	case !l.Down || c.name == "":
		return l.boxWidth(c)
	case c.parentRole != nil:
		return l.Box + l.Port
	}
	return l.Box
}

// crossCenter returns the position of a cell's center on the cross axis.
func (l pixelLayout) crossCenter(c *gridCell) int {
	return l.Margin + l.maxCrossSize/2 + c.row*l.rowPitch
}

// edgeLine builds the path of an edge from the cell cur to the cell to. The path runs straight through each column,
// and crosses each gap between columns with a Bézier curve.
func (l pixelLayout) edgeLine(e Edge, cur, to *gridCell) Line {
	point := func(main, cross int) string {
		if l.Down {
			main, cross = cross, main
		}
		return fmt.Sprintf("%d %d", main, cross)
	}
	lineCommand := map[bool]string{false: "H", true: "V"}[l.Down] // SVG path commands for a horizontal and a vertical line
	line := Line{From: e.Source(), To: e.To, Path: "M" + point(l.columnStart[cur.column]+l.mainSize(cur), l.crossCenter(cur))}
	for cur != to {
		next := cur.nextToward(to)
		end, start := l.columnEnd[cur.column], l.columnStart[next.column]
		middle := (end + start) / 2
		line.Path += fmt.Sprintf("%s%dC%s %s %s", lineCommand, end,
			point(middle, l.crossCenter(cur)), point(middle, l.crossCenter(next)), point(start, l.crossCenter(next)))
		line.X, line.Y = middle, (l.crossCenter(cur)+l.crossCenter(next))/2
		cur = next
	}
	if l.Down {
		line.X, line.Y = line.Y, line.X
	}
	return line
}

// nextToward returns the next cell on the path from c to a role. That is either the role itself, or an unnamed
// dummy cell that carries the edge through an intermediate column.
func (c *gridCell) nextToward(role *gridCell) *gridCell {
	for _, next := range c.next {
		if next == role || next.name == "" && next.column < role.column {
			return next
		}
	}
	panic("topology: a drawing lacks an edge")
}

func (m Measures) boxWidth(c *gridCell) int {
	if c.name == "" {
		return 0
	}
	width := int(m.Char*float64(utf8.RuneCountInString(c.name))) + 2*m.Padding
	if c.parentRole == nil {
		width = max(width, m.Least)
	}
	return width
}

func (l pixelLayout) cellBox(c *gridCell) Box {
	b := Box{Name: c.name, Width: l.boxWidth(c), Height: l.Box}
	switch {
	case c.parentRole != nil:
		b.Kind, b.Height = "port", l.Port
	case len(c.prev) == 0:
		b.Kind = "start"
	case len(c.next) == 0 && !c.hasPorts:
		b.Kind = "end"
	}
	b.X, b.Y = l.columnStart[c.column], l.crossCenter(c)-b.Height/2
	if l.Down {
		b.X, b.Y = l.crossCenter(c)-b.Width/2, l.columnStart[c.column]+l.mainSize(c)-b.Height
	}
	return b
}
