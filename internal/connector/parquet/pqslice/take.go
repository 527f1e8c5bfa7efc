package pqslice

// This file selects rows of a tablePart, some of them repeatedly, one column at a time.

import (
	"bytes"
	"slices"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/tableslice"
)

// takeRows returns a part with the given rows, which must be in ascending order. It fails with errChunkTooLarge if a column
// outgrows a slice.
func (p *tablePart) takeRows(rows []int32) (tablePart, error) {
	if int64(len(rows)) == p.rows && areConsecutive(rows) {
		return *p, nil
	}
	taken := tablePart{schema: p.schema, name: p.name, rows: int64(len(rows)), chunks: make([]storedChunk, len(p.chunks))}
	for _, leaf := range p.schema.leaves() {
		var err error
		if taken.chunks[leaf.chunkIndex], err = p.takeFromLeaf(leaf, rows); err != nil {
			return tablePart{}, err
		}
	}
	return taken, nil
}

func (p *tablePart) takeFromLeaf(leaf tableLeaf, rows []int32) (storedChunk, error) {
	c, err := p.newCursor(leaf)
	if err != nil {
		return storedChunk{}, err
	}
	b := newChunkBuilder(leaf, tableslice.MaxBytes)
	for nextRow := int32(0); len(rows) > 0; {
		if err := c.copyRows(nil, int64(rows[0]-nextRow)); err != nil {
			return storedChunk{}, err
		}
		count, isRepetition := firstRun(rows)
		if isRepetition {
			err = p.repeatRow(c, b, count)
		} else {
			err = c.copyRows(b, int64(count))
		}
		if err != nil {
			return storedChunk{}, err
		}
		nextRow, rows = rows[count-1]+1, rows[count:]
	}
	return b.finish(), nil
}

// firstRun returns how many of the first rows are repetitions of one, or else are consecutive and not repeated.
func firstRun(rows []int32) (count int, isRepetition bool) {
	isRepeated := func(i int) bool { return i+1 < len(rows) && rows[i+1] == rows[i] }
	if isRepeated(0) {
		for isRepeated(count) {
			count++
		}
		return count + 1, true
	}
	for count < len(rows) && rows[count] == rows[0]+int32(count) && !isRepeated(count) {
		count++
	}
	return count, false
}

// repeatRow adds copies of the cursor's next row to b, and moves past that row.
func (p *tablePart) repeatRow(c *chunkCursor, b *chunkBuilder, copies int) error {
	r := &c.reader
	if err := r.EnsureEntry(); err != nil {
		return err
	}
	if staysInPage := r.MaxLevels.Rep == 0 || bytes.IndexByte(r.Reps[r.NextEntry+1:], 0) >= 0; !staysInPage {
		// The cursor cannot return to a page that it has left, so the row first gets a chunk of its own.
		own := newChunkBuilder(b.leaf, tableslice.MaxBytes)
		if err := c.copyRows(own, 1); err != nil {
			return err
		}
		single := tablePart{schema: p.schema, rows: 1, chunks: slices.Clone(p.chunks)}
		single.chunks[b.leaf.chunkIndex] = own.finish()
		var err error
		if c, err = single.newCursor(b.leaf); err != nil {
			return err
		}
		if r = &c.reader; r.EnsureEntry() != nil {
			return pqfile.ErrInconsistentLevels
		}
	}
	entry, value := r.NextEntry, r.NextValue
	for range copies {
		r.NextEntry, r.NextValue = entry, value
		if err := c.copyRows(b, 1); err != nil {
			return err
		}
	}
	return nil
}
