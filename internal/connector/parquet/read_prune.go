package parquet

import (
	"math"
	"slices"

	"weir/internal/fieldprune"
)

// minUnprunedRows is how many rows at the start of a file always have all their columns, because steps take the samples
// for their warnings from the first lines.
const minUnprunedRows = 1000

// pruned returns a root with only the needed fields, in their existing order, or with just the first field if none is
// needed. Pruning lets the Reader skip the columns that no downstream step reads.
//
// It returns n unchanged if a needed field is missing, because the warning about a misspelled field looks for a similar
// name among the others. It also does so if a step may merge objects among the needed fields, because the order of the
// result then depends on the entire line.
func (n *schemaNode) pruned(needed fieldprune.Columns) *schemaNode {
	names := needed.Fields
	for _, name := range names {
		i := slices.IndexFunc(n.children, func(child *schemaNode) bool { return child.name == name })
		if i < 0 || needed.Merges && !n.children[i].isScalar {
			return n
		}
	}
	root := &schemaNode{form: asObject}
	for i, child := range n.children {
		if slices.Contains(names, child.name) || i == 0 && len(names) == 0 {
			root.addChild(child)
		}
	}
	return root
}

// planPruning computes the pruned schema, and disables pruning if the file has nothing to skip.
func (r *Reader) planPruning() {
	r.fullRoot = r.root
	r.prunedRoot = r.root.pruned(r.in.Pruning)
	if r.in.Pruning.Gate == nil || r.totalRows <= minUnprunedRows || len(r.prunedRoot.children) == len(r.fullRoot.children) {
		r.rootValidUntil = math.MaxInt64
	}
}

// chooseRoot decides whether the next rows are pruned. It consults the pipeline's fieldprune.Gate, which remembers up to
// which offset each file is pruned, so that reading a file again gives the same lines. The gate closes for good once
// somebody needs complete rows.
func (r *Reader) chooseRoot() error {
	until := r.in.Pruning.Gate.Extend(r.in.Name, r.pos.Offset)
	if until <= r.pos.Offset {
		r.rootValidUntil = math.MaxInt64
		return r.stopPruning()
	}
	if r.pos.Row >= minUnprunedRows {
		r.root = r.prunedRoot
		r.rootValidUntil = until
	}
	return nil
}

// stopPruning switches back to complete rows. The readers of the skipped columns have fallen behind, so it reads the
// current row group again up to the next row.
func (r *Reader) stopPruning() error {
	if r.root == r.fullRoot {
		return nil
	}
	r.root = r.fullRoot
	err := r.rewindColumns()
	var row []byte
	for rowsRead := r.group.NumRows - r.rowsLeft; rowsRead > 0 && err == nil; rowsRead-- {
		row, err = r.root.appendObject(row[:0])
	}
	return err
}
