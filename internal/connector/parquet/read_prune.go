package parquet

import (
	"math"
	"slices"

	"weir/internal/fieldprune"
)

// minUnprunedRows is how many rows at the start of a file always have all their columns. Steps examine their first
// lines in order to warn about mistakes such as a misspelled field, and need complete rows for that.
const minUnprunedRows = 1000

// withOnlyFields prunes the schema whose root is n, so that the Reader can skip the columns that no downstream step
// reads. It returns a root with only the needed fields, in their existing order, or with just the first field if none
// is needed.
//
// It returns n unchanged in two cases:
//
//   - A needed field is missing. The warning about a misspelled field looks for a similar name among the other fields.
//   - A needed field is not a scalar, and a step may combine JSON objects into one (needed.Merges). The order of the
//     members in that step's output then depends on the entire line.
func (n *schemaNode) withOnlyFields(needed fieldprune.Columns) *schemaNode {
	names := needed.Fields
	for _, name := range names {
		i := slices.IndexFunc(n.children, func(child *schemaNode) bool { return child.name == name })
		if i < 0 || needed.Merges && !n.children[i].isScalar {
			return n
		}
	}
	root := &schemaNode{form: formObject}
	for i, child := range n.children {
		if slices.Contains(names, child.name) || i == 0 && len(names) == 0 {
			root.addChild(child)
		}
	}
	return root
}

// planPruning computes the pruned schema, and disables pruning if the file has nothing to skip. r.in.Pruning lists the
// needed fields. Its Gate is the pipeline's switch for pruning, and is nil if pruning is off.
func (r *Reader) planPruning() {
	r.fullRoot = r.root
	r.prunedRoot = r.root.withOnlyFields(r.in.Pruning)
	if r.in.Pruning.Gate == nil || r.totalRows <= minUnprunedRows || len(r.prunedRoot.children) == len(r.fullRoot.children) {
		r.recheckPruningAt = math.MaxInt64 // Never reconsider.
	}
}

// choosePrunedOrFullSchema decides whether the next rows are pruned, and sets the offset at which to decide again. It
// consults the pipeline's Gate, which is turned off for good once complete rows are needed. The gate also remembers up
// to which offset each file is pruned, so that reading a file again gives the same lines.
func (r *Reader) choosePrunedOrFullSchema() error {
	// While pruning is on, Extend moves the end of the file's pruned range past the current offset.
	prunedUntil := r.in.Pruning.Gate.Extend(r.in.Name, r.pos.Offset)
	if prunedUntil <= r.pos.Offset {
		r.recheckPruningAt = math.MaxInt64
		return r.stopPruning()
	}
	if r.pos.Row >= minUnprunedRows {
		r.root = r.prunedRoot
		r.recheckPruningAt = prunedUntil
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
