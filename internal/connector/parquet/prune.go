package parquet

import (
	"math"
	"slices"

	"weir/internal/fieldprune"
)

// wholeRows is how many rows of a file are never pruned. Steps take the samples for their warnings from the first lines.
const wholeRows = 1000

// narrowed returns a root with the named fields in their present order, or with the first if there are no names. It returns n if a name is
// missing, since the warning about a misspelt field looks for a similar name among the others, or if objects may be merged.
func (n *node) narrowed(to fieldprune.Columns) *node {
	names := to.Fields
	for _, name := range names {
		i := slices.IndexFunc(n.children, func(child *node) bool { return child.name == name })
		if i < 0 || to.Merges && !n.children[i].scalar {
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
	r.narrow = r.root.narrowed(r.in.Pruning)
	if r.in.Pruning.Gate == nil || r.rows <= wholeRows || len(r.narrow.children) == len(r.whole.children) {
		r.decided = math.MaxInt64
	}
}

// chooseRoot decides which columns the next rows have.
func (r *Reader) chooseRoot() error {
	until := r.in.Pruning.Gate.Extend(r.in.Name, r.at.Offset)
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
