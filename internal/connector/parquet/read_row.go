package parquet

// This file reads single rows by their numbers.

// CanReach reports whether Row can still return the row with an index.
func (r *Reader) CanReach(index int64) bool { return r.err == nil && index >= r.pos.Row-1 }

// Row returns the JSON of the row with an index, which is valid until the next call. The Reader must not prune or make slices,
// and must not be used for Read.
func (r *Reader) Row(index int64) ([]byte, error) {
	r.ensureOpen()
	for r.err == nil && r.pos.Row < index {
		r.setErr(r.skipRows(index - r.pos.Row))
	}
	if r.err == nil && r.pos.Row == index {
		r.lines = r.lines[:0]
		r.setErr(r.appendNextRow())
	}
	if r.err != nil {
		return nil, r.err
	}
	return r.lines[:len(r.lines)-1], nil
}

// skipRows skips n rows, or the rest of a row group if that has fewer.
func (r *Reader) skipRows(n int64) error {
	if r.rowsLeft == 0 {
		if err := r.startNextGroup(); err != nil {
			return err
		}
	}
	n = min(n, r.rowsLeft)
	r.rowsLeft, r.pos.Row = r.rowsLeft-n, r.pos.Row+n
	for _, c := range r.root.Columns {
		if r.rowsLeft == 0 {
			c.SkipToEnd()
		} else if err := c.SkipRows(n); err != nil {
			return err
		}
	}
	return nil
}
