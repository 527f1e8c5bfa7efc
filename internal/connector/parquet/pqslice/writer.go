package pqslice

// This file writes tableParts as the row groups of a file.

import (
	"bytes"
	"errors"
	"io"
	"math"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/tableslice"
)

// tablesCreatedBy is like CreatedBy, for the files that are written from slices. Their chunks may start with a dictionary,
// which a sink of lines could not copy.
const tablesCreatedBy = "weir version 1.1.0"

// A tableWriter appends row groups and a footer to a file.
type tableWriter struct {
	w      io.Writer
	offset int64 // the size of the file so far
	leaves []tableLeaf
	footer *tableFooter
}

// newTableWriter returns a writer for a file that has offset bytes. The schemas of all parts must have been merged into schema.
func newTableWriter(w io.Writer, offset int64, schema *tableSchema) *tableWriter {
	return &tableWriter{w: w, offset: offset, leaves: schema.leaves(), footer: schema.newFooter()}
}

// writeTable writes a complete file.
func writeTable(w io.Writer, schema *tableSchema, parts ...tablePart) error {
	if _, err := io.WriteString(w, pqfile.Magic); err != nil {
		return err
	}
	t := newTableWriter(w, int64(len(pqfile.Magic)), schema)
	if err := t.writeParts(parts); err != nil {
		return err
	}
	return pqfile.WriteFooter(w, t.footer, len(t.footer.RowGroups))
}

// encodeTable returns the file that writeTable writes.
func encodeTable(schema *tableSchema, parts ...tablePart) ([]byte, error) {
	file := bytes.NewBuffer(make([]byte, 0, fileBytesFor(parts)))
	err := writeTable(file, schema, parts...)
	return file.Bytes(), err
}

// fileBytesFor estimates the size of a file with the given parts, in order to allocate its memory once.
func fileBytesFor(parts []tablePart) (size int64) {
	const footerBytes = 32 << 10 // enough for a hundred columns
	for _, p := range parts {
		if p.rows > 0 {
			stored, _ := p.size()
			size += stored
		}
	}
	return min(size, tableslice.MaxBytes) + footerBytes
}

// writeParts writes the rows of parts in order. It joins consecutive small parts into row groups of the usual size.
func (t *tableWriter) writeParts(parts []tablePart) error {
	var group []tablePart
	var groupRows, groupBytes int64
	wasLarge := false
	for _, p := range parts {
		if p.rows == 0 {
			continue
		}
		stored, uncompressed := p.size()
		isLarge := tableslice.IsLarge(p.rows, stored)
		isFull := groupRows+p.rows > tableslice.DefaultRows || groupBytes+uncompressed > tableslice.MaxUncompressedBytes
		if isLarge || wasLarge || isFull {
			if err := t.writeGroup(group); err != nil {
				return err
			}
			group, groupRows, groupBytes = nil, 0, 0
		}
		group, groupRows, groupBytes, wasLarge = append(group, p), groupRows+p.rows, groupBytes+uncompressed, isLarge
	}
	return t.writeGroup(group)
}

// writeGroup writes parts as one row group, or as several if they have more categories than one can have.
func (t *tableWriter) writeGroup(parts []tablePart) error {
	if len(parts) == 0 {
		return nil
	}
	chunks := make([]storedChunk, len(t.leaves))
	for i, leaf := range t.leaves {
		var err error
		chunks[i], err = joinChunks(leaf, parts)
		if errors.Is(err, errTooManyCategories) {
			if err := t.writeGroup(parts[:len(parts)/2]); err != nil {
				return err
			}
			return t.writeGroup(parts[len(parts)/2:])
		}
		if err != nil {
			return err
		}
	}
	var group tableGroup
	for _, p := range parts {
		group.NumRows += p.rows
	}
	for i, chunk := range chunks {
		m, location := chunk.MetaData, chunk.MetaData.location()
		start := pqfile.FirstPageOffset(&location)
		if _, err := io.CopyN(t.w, io.NewSectionReader(chunk.file, start, m.TotalCompressedSize), m.TotalCompressedSize); err != nil {
			return err
		}
		dictionaryBytes := min(max(m.DataPageOffset-start, 0), m.TotalCompressedSize)
		m.Path, m.DataPageOffset, m.DictionaryPageOffset = t.leaves[i].path, t.offset+dictionaryBytes, 0
		if dictionaryBytes > 0 {
			m.DictionaryPageOffset = t.offset
		}
		t.offset += m.TotalCompressedSize
		group.TotalByteSize += m.TotalUncompressedSize
		group.Columns = append(group.Columns, tableChunk{MetaData: m})
	}
	t.footer.RowGroups = append(t.footer.RowGroups, group)
	t.footer.NumRows += group.NumRows
	return nil
}

// joinChunks returns the chunk that has the entries of all parts for a leaf. If a single part has such a chunk, it is not decoded.
func joinChunks(leaf tableLeaf, parts []tablePart) (storedChunk, error) {
	b := newChunkBuilder(leaf, math.MaxInt64)
	for _, p := range parts {
		c, err := p.newCursor(leaf)
		if err == nil && len(parts) == 1 && c.keepsLevels(leaf) && c.convert == nil {
			return p.chunks[c.field.chunkIndex], nil
		}
		if err == nil {
			err = c.copyRows(b, p.rows)
		}
		if err == nil {
			err = c.reader.CheckEnd()
		}
		if err != nil {
			return storedChunk{}, wrapReadError(p.name, err)
		}
	}
	return b.finish(), nil
}
