// Package parquet converts the rows of Parquet files into JSON lines, and JSON lines into Parquet files. For
// `records: table`, it also splits files into slices and joins those again, which DESIGN.md describes.
//
// A Parquet file divides its rows into row groups. Each column of a row group is stored as a column chunk, which is a
// sequence of compressed pages. A page has the column's values, along with small integers, called levels, that record
// where nulls and list boundaries occur. The file ends in a footer with the metadata. Data flows through these types:
//
//	reading: file ──> chunkReader (pages) ──> ColumnReader (levels, values) ──> Node (nesting) ──> Reader
//	writing: line ──> rowBuffer (levels, values), guided by a tree of fieldSchema ──> file
//
// The package takes the metadata types and the encodings from parquet-go, but neither its file reader nor its writer.
// That reader allocates whatever a damaged file claims to need, and a damaged LZ4 page makes it allocate until the
// process dies. That writer cannot roll back a row that turns out not to fit the schema.
//
// The package opens no files and starts no goroutines.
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
