package topology

import (
	"cmp"
	"math"
	"slices"
)

const (
	// layoutIterations is how many times the columns are traversed, alternately from left to right and back. Further
	// iterations would hardly improve the result (Sugiyama, Tagawa, Toda: Methods for visual understanding of hierarchical
	// system structures, 1981).
	layoutIterations = 4
	// rowSpacing is the distance in rows between consecutive cells of a column. It leaves a free row in which an edge can
	// be drawn.
	rowSpacing = 2
)

// layeredGraph positions the roles of a graph on a grid, for the ASCII and SVG renderers. It uses Sugiyama's
// method:
//
//  1. Each role is assigned a column, so that all edges point to the right (assignColumns).
//  2. An edge that spans several columns gets an unnamed dummy cell in each column that it crosses. Every remaining
//     connection then joins adjacent columns.
//  3. The cells of each column are reordered so that few lines cross (reduceCrossings).
//  4. Cells are moved toward the rows of their neighbors, which straightens the lines (alignRows).
type layeredGraph struct {
	columns     [][]*gridCell
	numRows     int
	cellsByName map[string]*gridCell // the cells of roles and ports, without the dummy cells
}

// gridCell is a vertex of a layeredGraph: a role, a port (a named output of a role), or a dummy cell of a long
// edge.
type gridCell struct {
	name       string    // "role" or "role.port"; empty for a dummy cell
	parentRole *gridCell // for a port, the cell of its role, which is drawn directly above it
	hasPorts   bool
	column     int
	row        int
	prev, next []*gridCell // the connected cells in the previous and in the next column
}

// newLayeredGraph computes the grid positions for a graph, which must be acyclic.
func newLayeredGraph(g Graph) *layeredGraph {
	cellsByName := make(map[string]*gridCell)
	lg := &layeredGraph{cellsByName: cellsByName}
	index := Pipeline{Graph: g}.Index()
	columnOf := assignColumns(g, index)
	for _, role := range g.Roles() {
		c := lg.addCell(role, columnOf[role])
		cellsByName[role] = c
		for _, e := range index.Out(role) {
			if cellsByName[e.Source()] == nil { // Source is "role" or "role.port", so this is a port without a cell yet
				port := lg.addCell(e.Source(), columnOf[role])
				port.parentRole, c.hasPorts = c, true
				cellsByName[e.Source()] = port
			}
		}
	}
	dummies := make(map[*gridCell]map[int]*gridCell) // by source and column; edges with the same source share their dummy cells
	for _, e := range g.Edges {
		from, to := cellsByName[e.Source()], cellsByName[e.To]
		last := from
		for column := from.column + 1; column < to.column; column++ {
			if dummies[from] == nil {
				dummies[from] = make(map[int]*gridCell)
			}
			dummy := dummies[from][column]
			if dummy == nil {
				dummy = lg.addCell("", column)
				dummies[from][column] = dummy
			}
			connectCells(last, dummy)
			last = dummy
		}
		connectCells(last, to)
	}
	lg.reduceCrossings()
	lg.alignRows()
	return lg
}

// assignColumns returns the column of each role, which is the length of the longest path to it. As an exception, a
// role without inputs is moved right, to the column just before its leftmost target.
func assignColumns(g Graph, index *Index) map[string]int {
	column := make(map[string]int)
	var assign func(role string) int
	assign = func(role string) int {
		depth, known := column[role]
		if known {
			return depth
		}
		for _, e := range index.In(role) {
			depth = max(depth, assign(e.From)+1)
		}
		column[role] = depth
		return depth
	}
	for _, role := range g.Roles() {
		assign(role)
	}
	for _, role := range g.Roots() { // the roles without inputs
		first := math.MaxInt
		for _, e := range index.Out(role) {
			first = min(first, column[e.To])
		}
		column[role] = first - 1
	}
	return column
}

// addCell appends a cell at the bottom of a column, and creates the column if necessary.
func (lg *layeredGraph) addCell(name string, column int) *gridCell {
	for len(lg.columns) <= column {
		lg.columns = append(lg.columns, nil)
	}
	c := &gridCell{name: name, column: column, row: rowSpacing * len(lg.columns[column])}
	lg.columns[column] = append(lg.columns[column], c)
	return c
}

// connectCells adds a connection from a to b, unless it already exists.
func connectCells(a, b *gridCell) {
	if !slices.Contains(a.next, b) {
		a.next, b.prev = append(a.next, b), append(b.prev, a)
	}
}

// reduceCrossings sorts each column by the mean row of each cell's neighbors (the barycenter heuristic).
func (lg *layeredGraph) reduceCrossings() {
	for pass := range layoutIterations {
		lg.visitColumns(pass%2 == 0, func(column []*gridCell, neighbors func(*gridCell) []*gridCell) {
			idealRow := make(map[*gridCell]float64, len(column))
			for _, c := range column {
				idealRow[c] = meanNeighborRow(c, neighbors)
			}
			slices.SortStableFunc(column, func(a, b *gridCell) int { return cmp.Compare(idealRow[a], idealRow[b]) })
			for i, c := range column {
				c.row = rowSpacing * i
			}
		})
	}
}

// alignRows moves cells toward the rows of their neighbors, as far as the order and spacing within a column allow.
// It then shifts all cells so that the top row is 0.
func (lg *layeredGraph) alignRows() {
	for pass := range layoutIterations {
		lg.visitColumns(pass%2 == 0, func(column []*gridCell, neighbors func(*gridCell) []*gridCell) {
			idealRow := make([]float64, len(column))
			for i, c := range column {
				idealRow[i] = meanNeighborRow(c, neighbors)
				if c.parentRole != nil {
					idealRow[i]++ // A port belongs one row below its role.
				}
			}
			fitRows(column, idealRow)
		})
	}
	top, bottom := math.MaxInt, math.MinInt
	for _, column := range lg.columns {
		for _, c := range column {
			top, bottom = min(top, c.row), max(bottom, c.row)
		}
	}
	for _, column := range lg.columns {
		for _, c := range column {
			c.row -= top
		}
	}
	lg.numRows = bottom - top + 1
}

// visitColumns calls visit for each column, from left to right or from right to left. The second argument of visit
// returns a cell's neighbors in the previously visited column.
func (lg *layeredGraph) visitColumns(leftToRight bool, visit func([]*gridCell, func(*gridCell) []*gridCell)) {
	if leftToRight {
		for _, column := range lg.columns {
			visit(column, func(c *gridCell) []*gridCell { return c.prev })
		}
		return
	}
	for _, column := range slices.Backward(lg.columns) {
		visit(column, func(c *gridCell) []*gridCell { return c.next })
	}
}

// meanNeighborRow returns the mean row of c's neighbors, or c's own row if it has none. A port uses the value of
// its role.
func meanNeighborRow(c *gridCell, neighbors func(*gridCell) []*gridCell) float64 {
	if c.parentRole != nil {
		c = c.parentRole
	}
	cells := neighbors(c)
	if len(cells) == 0 {
		return float64(c.row)
	}
	sum := 0
	for _, other := range cells {
		sum += other.row
	}
	return float64(sum) / float64(len(cells))
}

// fitRows moves the cells of a column as close to their ideal rows as their order and spacing allow. It uses the
// "pool adjacent violators" algorithm: cells that would be too close to each other are pooled and move together.
func fitRows(column []*gridCell, idealRow []float64) {
	offset := make([]float64, len(column)) // minimum distance of each cell from the first one, in rows
	for i := 1; i < len(column); i++ {
		gap := float64(rowSpacing)
		if column[i].parentRole != nil {
			gap = 1
		}
		offset[i] = offset[i-1] + gap
	}
	type pool struct {
		from, to int     // range of indexes into column
		baseRow  float64 // cell i of the pool is placed in row baseRow + offset[i]
	}
	var pools []pool
	for i := range column {
		p := pool{i, i + 1, idealRow[i] - offset[i]}
		for n := len(pools); n > 0 && pools[n-1].baseRow >= p.baseRow; n = len(pools) {
			last := pools[n-1]
			a, b := float64(last.to-last.from), float64(p.to-p.from)
			p = pool{last.from, p.to, (last.baseRow*a + p.baseRow*b) / (a + b)}
			pools = pools[:n-1]
		}
		pools = append(pools, p)
	}
	for _, p := range pools {
		for i := p.from; i < p.to; i++ {
			column[i].row = int(math.Floor(p.baseRow+0.5) + offset[i])
		}
	}
}
