// Package parquet converts the rows of Parquet files into JSON lines (Reader), and JSON lines into Parquet files (NewEncoding).
//
//	reading: file ──> pqfile.ColumnReader (levels, values) ──> pqfile.Node (nesting) ──> Reader
//	writing: line ──> rowBuffer (levels, values), guided by a tree of coltype.Field ──> file
//
// Package coltype has the types of columns, and pqfile the file format. For `records: table`, a Reader outputs slices instead of
// lines. Package pqslice makes and joins those, which DESIGN.md describes.
//
// The writer is weir's own, because that of parquet-go cannot roll back a row that turns out not to fit the schema. None of these
// packages opens a file or starts a goroutine.
package parquet

import (
	"io"

	"weir/internal/connector"
	"weir/internal/connector/parquet/pqslice"
)

// NewSliceEncoding returns the encoding of a sink that receives slices.
func NewSliceEncoding(o pqslice.SinkOptions) connector.SliceEncoding {
	return pqslice.NewSinkEncoding(o, lineCodec{})
}

// lineCodec implements LineCodec.
type lineCodec struct{}

func (lineCodec) NewEncoding(c []connector.Column) connector.FileEncoding { return NewEncoding(c) }

func (lineCodec) NewInputEncoding(c []connector.Column) connector.FileEncoding {
	return NewInputEncoding(c)
}

func (lineCodec) NewReader(file *io.SectionReader, name string) io.Reader {
	return NewReader(Input{File: file, Name: name, Size: file.Size()})
}

func (lineCodec) NewConverter(c []connector.Column, observe pqslice.ValueObserver) connector.RowBuffer {
	return &rowBuffer{fileEncoding: NewEncoding(c).(*fileEncoding), readsParquet: true, observeValue: observe}
}
