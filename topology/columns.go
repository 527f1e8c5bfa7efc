package topology

import (
	"cmp"
	"math"
	"slices"
)

const (
	// sweeps is how often all columns are ordered, from left to right and back. More sweeps change little (Sugiyama, Tagawa,
	// Toda: Methods for visual understanding of hierarchical system structures, 1981).
	sweeps = 4
	// rowGap is the number of rows from a cell to the next one of its column. A line fits between them.
	rowGap = 2
)

// drawing is a graph in columns. Every edge leads to the next column. A longer edge has a cell without a name in each column
// that it crosses.
type drawing struct {
	columns [][]*cell
	rows    int
	places  map[string]*cell // of roles and ports, by name
}

type cell struct {
	name       string // a role, or role.port; "" = a line
	owner      *cell  // the role of a port, right above it
	hasPorts   bool
	column     int
	row        int
	prev, next []*cell // the ends of its edges in the columns beside it
}

// newDrawing places the roles of a graph. The graph must have no cycle.
func newDrawing(g Graph) *drawing {
	places := make(map[string]*cell)
	d := &drawing{places: places}
	x := Pipeline{Graph: g}.Index()
	column := columnsOf(g, x)
	for _, role := range g.Roles() {
		c := d.add(role, column[role])
		places[role] = c
		for _, e := range x.Out(role) {
			if places[e.Source()] == nil {
				port := d.add(e.Source(), column[role])
				port.owner, c.hasPorts = c, true
				places[e.Source()] = port
			}
		}
	}
	lines := make(map[*cell]map[int]*cell) // by source and column: edges of one source share a line
	for _, e := range g.Edges {
		from, to := places[e.Source()], places[e.To]
		at := from
		for column := from.column + 1; column < to.column; column++ {
			if lines[from] == nil {
				lines[from] = make(map[int]*cell)
			}
			line := lines[from][column]
			if line == nil {
				line = d.add("", column)
				lines[from][column] = line
			}
			join(at, line)
			at = line
		}
		join(at, to)
	}
	d.order()
	d.align()
	return d
}

// columnsOf returns the column of each role: the length of the longest path to it. A role without an input is right before
// the first role that it leads to.
func columnsOf(g Graph, x *Index) map[string]int {
	column := make(map[string]int)
	var place func(role string) int
	place = func(role string) int {
		at, known := column[role]
		if known {
			return at
		}
		for _, e := range x.In(role) {
			at = max(at, place(e.From)+1)
		}
		column[role] = at
		return at
	}
	for _, role := range g.Roles() {
		place(role)
	}
	for _, role := range g.Starters() {
		first := math.MaxInt
		for _, e := range x.Out(role) {
			first = min(first, column[e.To])
		}
		column[role] = first - 1
	}
	return column
}

func (d *drawing) add(name string, column int) *cell {
	for len(d.columns) <= column {
		d.columns = append(d.columns, nil)
	}
	c := &cell{name: name, column: column, row: rowGap * len(d.columns[column])}
	d.columns[column] = append(d.columns[column], c)
	return c
}

func join(a, b *cell) {
	if !slices.Contains(a.next, b) {
		a.next, b.prev = append(a.next, b), append(b.prev, a)
	}
}

// order sorts each column by the rows of the neighbours, so that few lines cross.
func (d *drawing) order() {
	for sweep := range sweeps {
		d.eachColumn(sweep%2 == 0, func(column []*cell, beside func(*cell) []*cell) {
			wish := make(map[*cell]float64, len(column))
			for _, c := range column {
				wish[c] = mean(c, beside)
			}
			slices.SortStableFunc(column, func(a, b *cell) int { return cmp.Compare(wish[a], wish[b]) })
			for i, c := range column {
				c.row = rowGap * i
			}
		})
	}
}

// align moves cells to the rows of their neighbours, as far as the order and the gaps in a column allow.
func (d *drawing) align() {
	for sweep := range sweeps {
		d.eachColumn(sweep%2 == 0, func(column []*cell, beside func(*cell) []*cell) {
			wish := make([]float64, len(column))
			for i, c := range column {
				wish[i] = mean(c, beside)
				if c.owner != nil {
					wish[i]++
				}
			}
			spread(column, wish)
		})
	}
	top, bottom := math.MaxInt, math.MinInt
	for _, column := range d.columns {
		for _, c := range column {
			top, bottom = min(top, c.row), max(bottom, c.row)
		}
	}
	for _, column := range d.columns {
		for _, c := range column {
			c.row -= top
		}
	}
	d.rows = bottom - top + 1
}

// eachColumn visits the columns from left to right, or from right to left. The second argument of visit returns the neighbours
// of a cell in the column that was visited before.
func (d *drawing) eachColumn(right bool, visit func([]*cell, func(*cell) []*cell)) {
	if right {
		for _, column := range d.columns {
			visit(column, func(c *cell) []*cell { return c.prev })
		}
		return
	}
	for _, column := range slices.Backward(d.columns) {
		visit(column, func(c *cell) []*cell { return c.next })
	}
}

// mean returns the mean row of the neighbours of c, or of its role if c is a port. Without neighbours it is the own row.
func mean(c *cell, beside func(*cell) []*cell) float64 {
	if c.owner != nil {
		c = c.owner
	}
	cells := beside(c)
	if len(cells) == 0 {
		return float64(c.row)
	}
	sum := 0
	for _, other := range cells {
		sum += other.row
	}
	return float64(sum) / float64(len(cells))
}

// spread moves the cells of a column as near to the wished rows as their order and the gaps allow. It uses the algorithm "pool
// adjacent violators": cells that would be too near to each other move together.
func spread(column []*cell, wish []float64) {
	offset := make([]float64, len(column)) // rows from the first cell, at least
	for i := 1; i < len(column); i++ {
		gap := float64(rowGap)
		if column[i].owner != nil {
			gap = 1
		}
		offset[i] = offset[i-1] + gap
	}
	type pool struct {
		from, to int
		at       float64 // the row of its first cell, minus the offset
	}
	var pools []pool
	for i := range column {
		p := pool{i, i + 1, wish[i] - offset[i]}
		for n := len(pools); n > 0 && pools[n-1].at >= p.at; n = len(pools) {
			last := pools[n-1]
			a, b := float64(last.to-last.from), float64(p.to-p.from)
			p = pool{last.from, p.to, (last.at*a + p.at*b) / (a + b)}
			pools = pools[:n-1]
		}
		pools = append(pools, p)
	}
	for _, p := range pools {
		for i := p.from; i < p.to; i++ {
			column[i].row = int(math.Floor(p.at+0.5) + offset[i])
		}
	}
}
