package parquet

import "math"

// minUnprunedRows is how many rows at the start of a file are exempt from pruning. The Reader converts the rows of a Parquet
// file to JSON lines, and pruning speeds that up by leaving out the columns that no downstream step reads. But steps examine
// their first lines in order to warn about mistakes such as a misspelled field, and need complete rows for that.
const minUnprunedRows = 1000

// planPruning computes the pruned schema, and disables pruning if the file has nothing to skip. r.in.Pruning lists the
// needed fields. Its Gate is a switch with which the node can turn pruning off while the tap runs. The Gate is nil if
// pruning is off from the start.
func (r *Reader) planPruning() {
	r.fullRoot = r.root
	r.prunedRoot = r.root.WithOnlyFields(r.in.Pruning)
	if r.in.Pruning.Gate == nil || r.totalRows <= minUnprunedRows || len(r.prunedRoot.Children) == len(r.fullRoot.Children) {
		r.recheckPruningAt = math.MaxInt64 // Never reconsider.
	}
}

// choosePrunedOrFullSchema decides whether the next rows are pruned, and sets the offset at which to decide again. It
// consults the Gate, which is turned off for good once complete rows are needed, as by a new edge. The Gate also remembers
// up to which offset each file is pruned, so that reading a file again gives the same lines. These offsets count the bytes
// of the JSON lines, not those of the Parquet file.
func (r *Reader) choosePrunedOrFullSchema() error {
	// Extend returns the offset at which the pruned part of the file ends. While pruning is on, that is always beyond the
	// read position, r.pos.Offset.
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

// stopPruning switches back to complete rows. The readers of the skipped columns have not advanced with the others. To
// align them, it rewinds all columns to the start of the row group, and reads and discards the rows that were returned.
func (r *Reader) stopPruning() error {
	if r.root == r.fullRoot {
		return nil
	}
	r.root = r.fullRoot
	err := r.rewindColumns()
	var row []byte
	for rowsRead := r.group.NumRows - r.rowsLeft; rowsRead > 0 && err == nil; rowsRead-- {
		row, err = r.root.AppendObject(row[:0])
	}
	return err
}
