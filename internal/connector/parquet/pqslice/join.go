package pqslice

// This file implements the encoding of a sink that receives slices. Each flush turns the buffered slices into one file,
// which the sink then joins with the file that it has written so far. Both steps merge the schemas and copy large row groups.

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/record/docbuffer"
)

// SinkOptions configures the encoding of a sink that receives slices.
type SinkOptions struct {
	Columns     []connector.Column // the declared columns, whose types the caller has validated with CheckType
	KeepsOthers bool               // Columns overrides single types, and does not list all columns
	Omitted     []string           // the columns that the names of directories hold instead
	IsSeries    bool               // All files belong to one table, and each is published when it is written.
	Log         *slog.Logger       // for warnings; may be nil
}

// A LineCodec converts between Parquet and JSON lines. A sink of slices needs it to look at single rows, and to declare types.
type LineCodec interface {
	// NewEncoding returns the encoding of lines with the declared columns, or with inferred ones if there are none.
	NewEncoding(columns []connector.Column) connector.FileEncoding
	// NewInputEncoding returns the encoding of lines with `types: input`.
	NewInputEncoding(overrides []connector.Column) connector.FileEncoding
	// NewReader returns the lines of a file. name describes it in errors.
	NewReader(file *io.SectionReader, name string) io.Reader
	// NewConverter returns a buffer that gives such lines the declared columns.
	NewConverter(columns []connector.Column, observe ValueObserver) connector.RowBuffer
}

// A ValueObserver is called with the text of each value that has fit its column.
type ValueObserver func(column *coltype.Field, path string, text []byte)

// sliceEncoding implements connector.SliceEncoding.
type sliceEncoding struct {
	SinkOptions
	lines    LineCodec
	declared func() (*tableSchema, error) // returns the schema of Columns
	// series is the merged schema of all slices, if IsSeries is set. It is nil until the first has arrived.
	series *tableSchema
	// isPublished says that readers may have seen the types of series, or without that of the first file given to Join.
	isPublished atomic.Bool
	newest      *tableSchema           // of the last slice; may be nil
	empty       connector.FileEncoding // writes a file without any slice
	// roundedColumns has the paths of the columns of which warnIfRounded has warned. ForPublishedFile shares it.
	roundedColumns *sync.Map
}

// NewSinkEncoding returns the encoding of a sink that receives slices.
func NewSinkEncoding(o SinkOptions, lines LineCodec) connector.SliceEncoding {
	return &sliceEncoding{SinkOptions: o, lines: lines, empty: lines.NewEncoding(o.Columns), roundedColumns: new(sync.Map),
		declared: sync.OnceValues(func() (*tableSchema, error) { return declaredSchema(lines.NewEncoding(o.Columns)) })}
}

// ForPublishedFile implements connector.SliceEncoding.
func (e *sliceEncoding) ForPublishedFile() connector.FileEncoding {
	published := &sliceEncoding{SinkOptions: e.SinkOptions, lines: e.lines, declared: e.declared, roundedColumns: e.roundedColumns}
	published.isPublished.Store(true)
	return published
}

// LineEncoding implements connector.SliceEncoding.
func (e *sliceEncoding) LineEncoding() connector.Encoding {
	if e.KeepsOthers {
		return e.lines.NewEncoding(nil)
	}
	return e.lines.NewEncoding(e.Columns)
}

// Schema returns the columns of a series, as a file without rows. Any other file has the columns of its own slices.
func (e *sliceEncoding) Schema() []byte {
	if e.series == nil {
		return nil
	}
	file, _ := encodeTable(e.series) // A file without rows is never full.
	return file
}

// RestoreSchema ignores the columns that a sink of lines has stored, and those that declared columns have replaced.
func (e *sliceEncoding) RestoreSchema(schema []byte) error {
	if restored, _, err := openTable(pqfile.SectionOf(schema), ""); err == nil && e.IsSeries && len(e.Columns) == 0 {
		e.series = restored
		e.isPublished.Store(true)
	}
	return nil
}

// SchemaOf implements connector.SeriesEncoding. It returns the sink's own schema if the file has the same types.
func (e *sliceEncoding) SchemaOf(_ string, file *io.SectionReader) ([]byte, error) {
	existing, _, err := openTable(file, "")
	switch {
	case e.series == nil || err != nil || existing == nil:
		return nil, err
	case existing.root.hasTypeOf(e.series.root):
		return e.Schema(), nil
	}
	return encodeTable(existing)
}

func (e *sliceEncoding) HasColumn(column string) bool {
	return e.newest != nil && e.newest.root.child(column, 0) != nil
}

// InferSchema has nothing to do, because slices have types.
func (*sliceEncoding) InferSchema([][]byte, *docbuffer.Set) {}

// ChooseSchema takes the columns of a file without any slice from inputs.
func (e *sliceEncoding) ChooseSchema(_ [][]byte, _ *docbuffer.Set, inputs []connector.InputTable, log *slog.Logger) error {
	inputs = slices.Clone(inputs)
	for i := range inputs {
		inputs[i].LostTypes = nil // A file without rows loses no value.
	}
	e.empty = e.lines.NewInputEncoding(e.Columns)
	return e.empty.ChooseSchema(nil, nil, inputs, log)
}

// A sliceBuffer holds the parts for one file.
type sliceBuffer struct {
	encoding *sliceEncoding
	parts    []tablePart
	schema   *tableSchema // of those parts that have rows; nil if there are none
	size     int          // of the files that the parts retain
}

func (e *sliceEncoding) NewRowBuffer() connector.RowBuffer { return &sliceBuffer{encoding: e} }

func (*sliceBuffer) Add([]byte, *docbuffer.Set) error {
	return errors.New("a buffer of slices takes no lines")
}
func (b *sliceBuffer) Size() int { return b.size }

// Combine implements connector.SliceEncoding.
func (e *sliceEncoding) Combine(dst, src connector.RowBuffer) error {
	to, from := dst.(*sliceBuffer), src.(*sliceBuffer)
	for _, p := range from.parts {
		// The types of a slice without rows are only what a library assumes for no values, such as float64.
		if p.rows == 0 {
			continue
		}
		schema, isPublished := &to.schema, false
		if e.IsSeries {
			schema, isPublished = &e.series, e.isPublished.Load()
		}
		merged, err := mergeSchemas(*schema, p.schema, isPublished)
		if err != nil {
			return err
		}
		*schema, e.newest = merged, p.schema
	}
	to.parts, to.size = append(to.parts, from.parts...), to.size+from.size
	return nil
}

// Finish implements connector.RowBuffer.
func (b *sliceBuffer) Finish() ([]byte, error) {
	schema := cmp.Or(b.encoding.series, b.schema)
	if schema == nil && len(b.parts) == 0 {
		return b.encoding.empty.NewRowBuffer().Finish()
	}
	if b.encoding.series != nil {
		b.encoding.isPublished.Store(true)
	}
	if schema == nil {
		schema = b.parts[0].schema
	}
	return encodeTable(schema, b.parts...)
}

// Join implements connector.FileEncoding.
func (e *sliceEncoding) Join(w io.Writer, files []*io.SectionReader) error {
	schema, parts, err := e.openFiles(nil, files)
	if err != nil {
		return err
	}
	return writeTable(w, schema, parts...)
}

// openFiles returns the parts of files that weir has written, with the declared columns, and merges their schemas into
// schema. If that is nil and no file has rows, the result is the schema of the last file.
func (e *sliceEncoding) openFiles(schema *tableSchema, files []*io.SectionReader) (_ *tableSchema, all []tablePart, _ error) {
	var last *tableSchema
	for _, file := range files {
		footer, err := readLinkedFooters(file)
		if err != nil {
			return nil, nil, err
		}
		var parts []tablePart
		if last, parts, err = openParts(file, footer, "the file"); err != nil || last == nil {
			return nil, nil, pqfile.ErrForeignFile
		}
		hashCategories(parts)
		markFieldsWithoutValues(parts)
		for _, p := range parts {
			if p, err = e.convertStoredPart(p); err != nil {
				return nil, nil, err
			}
			if p.schema != schema { // The parts of a file usually share their schema.
				if schema, err = mergeSchemas(schema, p.schema, e.isPublished.Load()); err != nil {
					return nil, nil, err
				}
			}
			all = append(all, p)
		}
	}
	return cmp.Or(schema, last), all, nil
}

// AppendableSuffix implements connector.FileEncoding. The file then ends in a linked footer, and needs a SealingSuffix
// before it is published. The result is nil if the file is small, or if its rows need other types.
func (e *sliceEncoding) AppendableSuffix(file *io.SectionReader, newFiles []*io.SectionReader) ([]byte, error) {
	if file.Size() < pqfile.MinAppendInPlaceBytes {
		return nil, nil
	}
	footer, link, err := readLastFooter(file)
	if err != nil {
		return nil, err
	}
	stored, lastParts, err := openParts(file, footer, "the file")
	if err != nil || stored == nil {
		return nil, pqfile.ErrForeignFile
	}
	hashCategories(lastParts)
	if !e.hasDeclaredTypes(stored) {
		return nil, nil
	}
	mayLackValues := markFieldsWithoutValues(lastParts)
	schema, parts, err := e.openFiles(stored, newFiles)
	if err != nil || !schema.hasLayoutOf(stored) {
		return nil, err
	}
	// Earlier row groups may have the values that the last ones lack, so only Join can let such a field give way.
	if mayLackValues && !slices.Equal(schema.newFooter().KeyValues, stored.newFooter().KeyValues) {
		return nil, nil
	}
	if len(parts) == 0 { // A footer without row groups would hide from the next flush which fields lack values.
		return []byte{}, nil
	}
	suffix := bytes.NewBuffer(make([]byte, 0, fileBytesFor(parts)))
	t := newTableWriter(suffix, file.Size(), schema)
	if err := t.writeParts(parts); err != nil {
		return nil, err
	}
	return appendLinkedFooter(suffix.Bytes(), t.footer, link)
}

// warnIfRounded logs the first value of each column that its declared type rounds.
func (e *sliceEncoding) warnIfRounded(s *coltype.Field, path string, text []byte) {
	if _, hasWarned := e.roundedColumns.Load(path); hasWarned || e.Log == nil || !s.Rounds(text) {
		return
	}
	e.roundedColumns.Store(path, true)
	e.Log.Warn("the declared type of a column rounds its values", "column", path, "type", s.TypeName(),
		"value", fmt.Sprintf("%.60s", text), "remedy", "to keep them, declare text, or omit the column from columns and set types: input")
}
