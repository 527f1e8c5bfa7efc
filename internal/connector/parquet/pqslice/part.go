// Package pqslice implements `records: table`, where a record is a slice: a complete Parquet file with some rows of the input.
//
//   - A Splitter divides a tap's file into slices, whose bytes must never change.
//   - Open gives a function its input slice, and builds the outputs from its results.
//   - NewSinkEncoding merges the schemas of slices, and joins them into a sink's file.
//
// All three copy column chunks where they can, and otherwise move binary values without JSON. They keep the metadata of Arrow,
// pandas, GeoParquet and Hugging Face true, which the Reader and the writer of lines also consult here. ../DESIGN.md has the rules.
package pqslice

// This file opens the row groups of a file as tableParts, and reads their columns as those of another schema.

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"weir/internal/connector/parquet/pqfile"
)

// A tablePart is a row group. Its chunks may be in different files, so that columns can be added or replaced without
// copying the others.
type tablePart struct {
	schema *tableSchema
	chunks []storedChunk // indexed by tableField.chunkIndex
	rows   int64
	name   string // of the rows, for the sink's messages; "" in a tap, whose Reader names the file
}

// A storedChunk is a column chunk and the file that holds it.
type storedChunk struct {
	tableChunk
	file *io.SectionReader
}

// openTable returns the schema of a file, and its row groups in order. The schema is nil if the file has no columns.
func openTable(file *io.SectionReader, name string) (*tableSchema, []tablePart, error) {
	footer, _, err := pqfile.ReadFooter[tableFooter](file, file.Size())
	if err != nil {
		return nil, nil, err
	}
	return openParts(file, footer, name)
}

// openParts is openTable for a footer that has been read.
func openParts(file *io.SectionReader, footer *tableFooter, name string) (*tableSchema, []tablePart, error) {
	if len(footer.Schema) == 1 && footer.NumRows == 0 {
		return nil, nil, nil
	}
	schema, err := parseTableSchema(footer)
	if err != nil {
		return nil, nil, err
	}
	leaves, rows := schema.leaves(), int64(0)
	parts := make([]tablePart, len(footer.RowGroups))
	for i, g := range footer.RowGroups {
		if len(g.Columns) != len(leaves) || g.NumRows < 0 {
			return nil, nil, errors.New("a row group does not fit the schema")
		}
		parts[i] = tablePart{schema: schema, rows: g.NumRows, name: name, chunks: make([]storedChunk, len(leaves))}
		rows += g.NumRows
		for k, chunk := range g.Columns {
			if s := &chunk.MetaData.Statistics; k >= len(footer.ColumnOrders) || footer.ColumnOrders[k] != typeDefinedOrder {
				*s = chunkStatistics{NullCount: s.NullCount} // The bounds follow another order than weir's footers declare.
			}
			parts[i].chunks[k] = storedChunk{chunk, file}
		}
	}
	if rows < footer.NumRows {
		return nil, nil, fmt.Errorf("its row groups have %d of %d rows", rows, footer.NumRows)
	}
	return schema, parts, nil
}

// size returns the bytes of the part's columns, as stored and before compression.
func (p *tablePart) size() (stored, uncompressed int64) {
	p.schema.root.walk(func(f *tableField) {
		if f.form == pqfile.FormPrimitive {
			m := &p.chunks[f.chunkIndex].MetaData
			stored += min(max(m.TotalCompressedSize, 0), maxChunkBytes)
			uncompressed += min(max(m.TotalUncompressedSize, m.TotalCompressedSize, 0), maxChunkBytes)
		}
	})
	return stored, uncompressed
}

// maxChunkBytes keeps the sum of the sizes that a damaged footer claims from overflowing.
const maxChunkBytes = 1 << 40

// adoptColumns adds the chunks of another part with the same rows, and returns copies of its columns that refer to them.
func (p *tablePart) adoptColumns(other tablePart) []*tableField {
	var relocate func(f *tableField) *tableField
	relocate = func(f *tableField) *tableField {
		moved := *f
		moved.chunkIndex, moved.children = f.chunkIndex+len(p.chunks), nil
		for _, child := range f.children {
			moved.children = append(moved.children, relocate(child))
		}
		return &moved
	}
	columns := relocate(other.schema.root).children
	p.chunks = slices.Concat(p.chunks, other.chunks)
	return columns
}

// A leafSource says where a part has the entries for a leaf of a wider schema, and how they must change.
type leafSource struct {
	// field is the part's leaf whose chunk is read. It is nil if the part lacks the entire column.
	field     *tableField
	maxLevels pqfile.Levels // of field
	// hasValues is false if the part lacks the leaf, or has only nulls in its place. field is then a leaf below the nearest
	// common ancestor, and only its levels are used, as far as they describe that ancestor.
	hasValues bool
	newDefs   []uint8 // the new definition level for each old one; the last applies to all higher levels too
	maxRep    uint8   // entries with a higher repetition level are dropped
}

// sourceOf finds a leaf of a schema into which that of the part has been merged.
func (p *tablePart) sourceOf(leaf tableLeaf) (s leafSource) {
	common, def := p.schema.root, uint8(0)
	for i, target := range leaf.ancestry {
		f := common.counterpart(target, leaf.indexes[i])
		if f == nil && i == 0 {
			return s
		}
		if f == nil || f.isNull() && !target.isNull() || f.hasNoValues && !f.hasTypeOf(target) {
			s.newDefs = append(s.newDefs, def)
			s.findTemplate(common, f)
			return s
		}
		common = f
		if f.isOptional {
			s.newDefs = append(s.newDefs, def)
			s.maxLevels.Def++
		}
		if target.isOptional {
			def++
		}
		if f.isRepeated() {
			s.newDefs, def = append(s.newDefs, def), def+1
			s.maxLevels = s.maxLevels.InList()
			s.maxRep++
		}
	}
	s.field, s.hasValues, s.newDefs = common, true, append(s.newDefs, def)
	return s
}

// findTemplate sets s.field to a leaf below parent: to child, unless that is nil.
func (s *leafSource) findTemplate(parent, child *tableField) {
	if child == nil {
		child = parent.children[0]
	}
	for f := child; s.field == nil; {
		if f.isOptional {
			s.maxLevels.Def++
		}
		if f.isRepeated() {
			s.maxLevels = s.maxLevels.InList()
		}
		if f.form == pqfile.FormPrimitive {
			s.field = f
		} else {
			f = f.children[0]
		}
	}
}

// keepsLevels reports whether the entries have the same levels in the leaf as in the source.
func (s *leafSource) keepsLevels(leaf tableLeaf) bool {
	return s.hasValues && s.maxLevels == leaf.maxLevels
}

// A chunkCursor reads the entries of a part for one leaf of a wider schema.
type chunkCursor struct {
	leafSource
	reader  pqfile.ColumnReader
	convert valueConverter // nil if the values stay as they are
}

// newCursor returns a cursor at the first row. Any error means that the part's chunk cannot be read or copied.
func (p *tablePart) newCursor(leaf tableLeaf) (*chunkCursor, error) {
	c := &chunkCursor{leafSource: p.sourceOf(leaf)}
	if c.field == nil {
		return c, nil
	}
	if c.hasValues {
		c.convert = converterFor(c.field, leaf.tableField)
	}
	// The reader renders the values of a dictionary only once. Here they stay binary.
	c.reader = pqfile.ColumnReader{Name: leaf.ancestry[0].name, Typ: c.field.element.Type.V, Width: c.field.valueBytes(), MaxLevels: c.maxLevels,
		RenderJSON: func(dst, value []byte) []byte { return append(dst, value...) }}
	chunk := &p.chunks[c.field.chunkIndex]
	if chunk.CryptoMetadata != "" {
		return nil, pqfile.RejectionError(fmt.Sprintf("has the encrypted column %q: name the others in columns", c.reader.Name))
	}
	if entries := chunk.MetaData.NumValues; entries < p.rows || c.maxLevels.Rep == 0 && entries != p.rows {
		return nil, fmt.Errorf("the column %q has %d values for %d rows", c.reader.Name, entries, p.rows)
	}
	err := c.reader.StartChunk(chunk.file, chunk.file.Size(), &pqfile.ColumnChunk{FilePath: chunk.FilePath, MetaData: chunk.MetaData.location()})
	c.reader.SetReadAhead(chunkReadAheadBytes)
	return c, err
}

// chunkReadAheadBytes is the size of a cursor's reads, unless a page is larger.
const chunkReadAheadBytes = 1 << 20

// rowsPerStep is how many rows are copied before the builder may end a page, or is found to be full.
const rowsPerStep = 1024

// copyRows moves the cursor past the given number of rows, and adds them to b unless that is nil.
func (c *chunkCursor) copyRows(b *chunkBuilder, rows int64) error {
	for ; rows > 0; rows -= rowsPerStep {
		if err := c.copyStep(b, int(min(rows, rowsPerStep))); err != nil {
			return err
		}
		if b == nil {
			continue
		}
		if err := b.endRow(); err != nil {
			return err
		}
	}
	return nil
}

func (c *chunkCursor) copyStep(b *chunkBuilder, rows int) error {
	r := &c.reader
	if c.field == nil {
		b.addNullRows(rows)
		return nil
	}
	// A page of version 1 can end inside a list, so only the next entry shows that the last row is complete.
	for isFirst := true; rows > 0 || r.MaxLevels.Rep > 0 && !r.AtEnd(); isFirst = false {
		if err := r.EnsureEntry(); err != nil {
			return err
		}
		start, end := r.NextEntry, r.NextEntry
		if isFirst && r.Reps[start] != 0 {
			return pqfile.ErrInconsistentLevels
		}
		if r.MaxLevels.Rep == 0 {
			end = min(start+rows, len(r.Defs))
			rows -= end - start
		}
		for ; r.MaxLevels.Rep > 0 && end < len(r.Reps) && (rows > 0 || r.Reps[end] != 0); end++ {
			if r.Reps[end] == 0 {
				rows--
			}
		}
		if end == start {
			return nil
		}
		values := bytes.Count(r.Defs[start:end], []byte{r.MaxLevels.Def})
		if b != nil {
			if err := b.addEntries(c, r.Defs[start:end], r.Reps[start:end], values); err != nil {
				return err
			}
		}
		r.NextEntry, r.NextValue = end, r.NextValue+values
	}
	return nil
}
