package parquet

import (
	"math"
	"slices"
)

// wholeRows is how many rows of a file are never pruned. Steps take the samples for their warnings from the first lines.
const wholeRows = 1000

// Pruning lets a Reader skip the columns that nobody reads. The zero value skips none.
type Pruning struct {
	Fields []string // the columns that are read
	// Until returns the offset before which rows are pruned. If that is not beyond the given one, all further rows are whole.
	Until func(offset int64) int64
}

// narrowed returns a root with the named fields in their present order, or with the first if there are no names. It returns n if a name is
// missing, since the warning about a misspelt field looks for a similar name among the others.
func (n *node) narrowed(names []string) *node {
	for _, name := range names {
		if !slices.ContainsFunc(n.children, func(child *node) bool { return child.name == name }) {
			return n
		}
	}
	root := &node{form: asObject}
	for i, child := range n.children {
		if slices.Contains(names, child.name) || i == 0 && len(names) == 0 {
			root.adopt(child)
		}
	}
	return root
}

// planPruning finds out whether the file has anything to skip.
func (r *Reader) planPruning() {
	r.whole = r.root
	r.narrow = r.root.narrowed(r.in.Pruning.Fields)
	if r.in.Pruning.Until == nil || r.rows <= wholeRows || len(r.narrow.children) == len(r.whole.children) {
		r.decided = math.MaxInt64
	}
}

// chooseRoot decides which columns the next rows have.
func (r *Reader) chooseRoot() error {
	until := r.in.Pruning.Until(r.at.Offset)
	if until <= r.at.Offset {
		r.decided = math.MaxInt64
		return r.widen()
	}
	if r.at.Row >= wholeRows {
		r.root = r.narrow
		r.decided = until
	}
	return nil
}

// widen returns to whole rows. The skipped columns have stayed behind, so it reads the row group again up to the next row.
func (r *Reader) widen() error {
	if r.root == r.whole {
		return nil
	}
	r.root = r.whole
	err := r.beginColumns()
	var row []byte
	for done := r.group.NumRows - r.left; done > 0 && err == nil; done-- {
		row, err = r.root.appendObject(row[:0])
	}
	return err
}
