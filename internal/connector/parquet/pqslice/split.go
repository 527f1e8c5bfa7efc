package pqslice

// This file presents a file as slices instead of lines. A row group that fits into a slice is copied without
// decoding it. A larger one is split into ranges of rows, with a cursor for each column that holds one page at a time.

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/tableslice"
)

// splitTargetBytes is the average size, before compression, of the slices of a group that is split because of its size.
// The margin to the limit allows for rows of uneven sizes.
const splitTargetBytes = tableslice.MaxUncompressedBytes / 2

// Slices with fewer than maxTinyRows, and on average fewer than maxTinyBytes, are not compressed. Their pages are too small
// for that to pay, and a sink encodes them again when it joins them.
const (
	maxTinyRows  = 4 << 10
	maxTinyBytes = 256 << 10
)

// A Splitter makes the slices of one file.
type Splitter struct {
	maxRows     int64
	selection   *pqfile.Node // the columns that the slices have
	storesIndex bool         // a named range index becomes a column, which the lines of a converter then have
	parts       []tablePart  // all row groups of the file
	firstRows   []int64      // the number of rows before each of them, and then that of all rows

	part         tablePart // the current row group, with the selected columns
	firstRow     int64     // of that group in the file
	doneRows     int64     // of that group
	rowsPerSlice int64
	leaves       []tableLeaf
	cursors      []*chunkCursor // one for each leaf, at doneRows; nil while none is needed

	lastBuilder *chunkBuilder // lends its buffers to the next; may be nil
	chunkFiles  [][]byte      // the chunks of the last slice, by leaf, whose memory the next slice reuses
}

// NewSplitter returns the splitter of a file. Its slices have the children of selection as their columns, and at most maxRows rows.
// With storesIndex, a named range index of pandas becomes a column too.
func NewSplitter(file *io.SectionReader, selection *pqfile.Node, maxRows int, storesIndex bool) (*Splitter, error) {
	schema, parts, err := openTable(file, "")
	if schema != nil {
		schema.isOfTap = true
	}
	s := &Splitter{maxRows: int64(maxRows), selection: selection, storesIndex: storesIndex, parts: parts, firstRows: []int64{0}}
	for i, p := range parts {
		s.firstRows = append(s.firstRows, s.firstRows[i]+p.rows)
	}
	return s, err
}

// StartGroup moves to the first row of the row group with the given index.
func (s *Splitter) StartGroup(index int) error {
	if index >= len(s.parts) {
		return errors.New("it has changed while it was read")
	}
	s.part, s.firstRow, s.doneRows, s.cursors = s.parts[index], s.firstRows[index], 0, nil
	if err := s.selectColumns(); err != nil {
		return err
	}
	if s.storesIndex {
		groupIndex, _ := s.part.schema.pandas.forRows(s.firstRow, s.part.rows, s.firstRows[len(s.parts)]).rangeIndex()
		s.part.storeNamedIndex(groupIndex)
	}
	s.leaves, s.rowsPerSlice = s.part.schema.leaves(), s.maxRows
	if _, size := s.part.size(); size > tableslice.MaxUncompressedBytes {
		ranges := (size-1)/splitTargetBytes + 1
		s.rowsPerSlice = min(s.maxRows, (s.part.rows-1)/ranges+1)
	}
	return nil
}

// selectColumns gives the current part the columns of s.selection.
func (s *Splitter) selectColumns() error {
	byFirstChunk := s.part.schema.columnsByFirstChunk()
	var columns []*tableField
	for _, n := range s.selection.Children {
		if n.Constant != nil {
			columns = append(columns, s.part.addConstantColumn(n.Name, n.Constant))
			continue
		}
		column := byFirstChunk[n.Columns[0].Index]
		if column == nil {
			return errors.New("it has changed while it was read")
		}
		if column.name != n.Name { // The pipeline spells the name differently.
			column = new(*column)
			column.name, column.pandasEntry = n.Name, ""
		}
		columns = append(columns, column)
	}
	s.part.schema = s.part.schema.withColumns(columns)
	return nil
}

// addConstantColumn adds the chunk for a column in which each row has value, a JSON string, integer or null.
func (p *tablePart) addConstantColumn(name string, value []byte) *tableField {
	kind, plain := coltype.KindNull, []byte(nil)
	var asText string
	if n, err := strconv.ParseInt(string(value), 10, 64); err == nil {
		kind, plain = coltype.KindBigint, binary.LittleEndian.AppendUint64(nil, uint64(n))
	} else if value[0] == '"' && json.Unmarshal(value, &asText) == nil {
		kind, plain = coltype.KindText, []byte(asText)
	}
	column := newPrimitiveField(name, valueType{kind: kind})
	b := newChunkBuilder(column.asOnlyLeaf(), math.MaxInt64)
	if kind != coltype.KindNull {
		b.dictionary = pqfile.ValueBuffer{Data: plain, Offsets: []uint32{0, uint32(len(plain))}}
	}
	for rows := p.rows; rows > 0; rows -= tableslice.DefaultRows {
		n := int(min(rows, tableslice.DefaultRows))
		if b.addNullRows(n); kind != coltype.KindNull {
			b.defs, b.indexes = bytes.Repeat([]byte{1}, n), make([]uint32, n)
		}
		b.flushPage()
	}
	column.chunkIndex, p.chunks = len(p.chunks), append(slices.Clip(p.chunks), b.finish())
	return column
}

// AppendSlice appends the file with the next rows of the current group.
func (s *Splitter) AppendSlice(dst []byte) ([]byte, tableslice.Info, error) {
	slice, err := s.nextPart()
	if err != nil {
		return nil, tableslice.Info{}, err
	}
	info := tableslice.Info{Rows: slice.rows, FirstRow: s.firstRow + s.doneRows}
	s.doneRows += slice.rows
	schema := *slice.schema
	schema.pandas = schema.pandas.forRows(info.FirstRow, info.Rows, s.firstRows[len(s.parts)])
	stored, _ := slice.size()
	file := bytes.NewBuffer(slices.Grow(dst, int(stored)+bytes.MinRead))
	if err := writeTable(file, &schema, slice); err != nil {
		return nil, info, err
	}
	if file.Len()-len(dst) > tableslice.MaxBytes {
		return nil, info, pqfile.RejectionError("has so much metadata that it does not fit into a slice: name fewer columns, or remove records: table")
	}
	if s.cursors == nil { // No page was decoded. The copy is checked, which saves reading the file twice.
		err = verifyChecksums(file.Bytes()[len(dst):])
	}
	return file.Bytes(), info, err
}

// verifyChecksums reads all pages of a slice, without decompressing them.
func verifyChecksums(slice []byte) error {
	footer, _, err := pqfile.ReadFooter[tableFooter](pqfile.SectionOf(slice), int64(len(slice)))
	if err != nil {
		return err
	}
	for _, chunk := range footer.RowGroups[0].Columns {
		m := chunk.MetaData.location()
		if err := pqfile.VerifyChunk(slice, &m); err != nil {
			return fmt.Errorf("column %q: %w", chunk.MetaData.Path[0], err)
		}
	}
	return nil
}

// nextPart returns the rows of the next slice. If the next rows are much larger than the average, it tries half as many.
func (s *Splitter) nextPart() (tablePart, error) {
	if _, size := s.part.size(); s.part.rows <= s.rowsPerSlice && size <= tableslice.MaxUncompressedBytes {
		return s.part, nil
	}
	for {
		rows := min(s.rowsPerSlice, s.part.rows-s.doneRows)
		slice, err := s.encodeRows(rows)
		switch {
		case !errors.Is(err, errChunkTooLarge):
			return slice, err
		case rows == 1:
			return slice, pqfile.RejectionError(fmt.Sprintf("has more than %d MiB in row %d: name its smaller columns in columns",
				tableslice.MaxUncompressedBytes>>20, s.firstRow+s.doneRows+1))
		}
		s.rowsPerSlice, s.cursors = rows/2, nil
	}
}

// encodeRows encodes the given number of rows from doneRows on. After an error, the cursors are void.
func (s *Splitter) encodeRows(rows int64) (tablePart, error) {
	if err := s.ensureCursors(); err != nil {
		return tablePart{}, err
	}
	slice := tablePart{schema: s.part.schema, rows: rows, chunks: make([]storedChunk, len(s.part.chunks))}
	remainingBytes := int64(tableslice.MaxUncompressedBytes)
	_, groupBytes := s.part.size()
	isTiny := s.rowsPerSlice < maxTinyRows && groupBytes/s.part.rows*s.rowsPerSlice < maxTinyBytes
	if len(s.chunkFiles) != len(s.leaves) {
		s.chunkFiles = make([][]byte, len(s.leaves))
	}
	for i, leaf := range s.leaves {
		b := s.newBuilder(leaf, remainingBytes, isTiny)
		b.file = s.chunkFiles[i]
		err := s.cursors[i].copyRows(b, rows)
		if err == nil && s.doneRows+rows == s.part.rows {
			err = s.cursors[i].reader.CheckEnd()
		}
		if err != nil {
			return slice, err
		}
		slice.chunks[leaf.chunkIndex] = b.finish()
		s.chunkFiles[i] = b.file
		if remainingBytes -= b.metadata.TotalUncompressedSize; remainingBytes < 0 {
			return slice, errChunkTooLarge
		}
	}
	return slice, nil
}

func (s *Splitter) newBuilder(leaf tableLeaf, maxBytes int64, isTiny bool) *chunkBuilder {
	b := newChunkBuilder(leaf, maxBytes)
	if s.lastBuilder != nil {
		b.reuseMemoryOf(s.lastBuilder)
	}
	if isTiny {
		b.metadata.Codec = format.Uncompressed
		b.shareSource()
	} else if s.part.chunks[leaf.chunkIndex].MetaData.Codec == format.Snappy {
		// pandas writes Snappy and large groups by default. zstd would take longer than all other work on such a group.
		b.metadata.Codec = format.Snappy
	}
	s.lastBuilder = b
	return b
}

func (s *Splitter) ensureCursors() error {
	if s.cursors != nil {
		return nil
	}
	stored, _ := s.part.size()
	for _, leaf := range s.leaves {
		c, err := s.part.newCursor(leaf)
		if err != nil {
			return err
		}
		c.reader.ShareReadAhead(stored)
		if err := c.copyRows(nil, s.doneRows); err != nil {
			return err
		}
		s.cursors = append(s.cursors, c)
	}
	return nil
}
