package connector

import (
	"encoding/json"
	"io"
	"log/slog"

	"weir/internal/record/docbuffer"
)

// An Encoding converts JSON lines to the rows of a file format with fixed columns, such as CSV or Parquet. File and
// object sinks use it. All files of one sink have the same columns, which are declared, inferred from the first lines,
// or restored after a restart. Only a FileEncoding gets lines that refer to buffers.
type Encoding interface {
	// Schema returns the columns in serialized form, for RestoreSchema, or nil while they are unknown.
	Schema() []byte
	// InferSchema derives the columns from the first lines of a sink. It is called only while Schema returns nil, which
	// remains the case if none of the lines is a valid row.
	InferSchema(lines [][]byte, buffers *docbuffer.Set)
	// RestoreSchema adopts the columns that an earlier process inferred. It is called only while Schema returns nil.
	RestoreSchema(schema []byte) error
	// NewRowBuffer returns an empty buffer. A sink may have thousands, so a buffer must start small. While Schema
	// returns nil, it rejects every line.
	NewRowBuffer() RowBuffer
}

// A SeriesEncoding is an Encoding that can take its columns from a file that an earlier run wrote. A sink that writes a
// series of files can then give its new files the same columns as the old ones.
type SeriesEncoding interface {
	Encoding
	// SchemaOf returns the columns of an existing file in the form that Schema uses, or nil if the file does not
	// declare any.
	SchemaOf(name string, file *io.SectionReader) ([]byte, error)
	// HasColumn reports whether the schema has a column with this name.
	HasColumn(column string) bool
}

// A WideningEncoding is an Encoding whose inferred columns can grow after the sample.
type WideningEncoding interface {
	Encoding
	// AllowWidening makes the encoding reject a value for which Widened has a better type, and convert files with narrower columns.
	AllowWidening()
	// Widened returns a new encoding whose columns also hold line, or the reason why there are no such columns.
	Widened(line []byte, buffers *docbuffer.Set) (WideningEncoding, error)
	// FinishTogether is RowBuffer.Finish for the rows of several buffers, which may be those of narrower encodings.
	FinishTogether([]RowBuffer) ([]byte, error)
}

// A SharingEncoding is an Encoding whose columns can allow for the rows of other files, which cannot widen them.
type SharingEncoding interface {
	ShareColumns()
}

// A RowBuffer collects the rows of one file in memory.
type RowBuffer interface {
	// Add copies a line, which must not be blank. If the line does not fit the columns, Add adds nothing and returns
	// the reason for its dead letter. Different buffers of one Encoding may be created and filled concurrently.
	Add(line []byte, buffers *docbuffer.Set) error
	// Size returns the approximate size of the rows in bytes. It is called for every line, so it must be cheap.
	Size() int
	// Finish returns the encoded rows. It is called once, possibly concurrently with Finish on other buffers.
	Finish() ([]byte, error)
}

// An ArrayRowBuffer is a RowBuffer that stores arrays, which may be large.
type ArrayRowBuffer interface {
	// SkipArrays makes Add only check the arrays of a line. The buffer must then not be finished.
	SkipArrays()
}

// NewValidator returns a buffer that only serves to find out whether lines fit the columns of e.
func NewValidator(e Encoding) RowBuffer {
	rows := e.NewRowBuffer()
	if arrays, ok := rows.(ArrayRowBuffer); ok {
		arrays.SkipArrays()
	}
	return rows
}

// A ChunkedRowBuffer is a RowBuffer whose rows can be prepared in parallel. Each goroutine fills a separate buffer of
// the same Encoding, called a chunk, and MoveFrom then combines the chunks.
type ChunkedRowBuffer interface {
	RowBuffer
	// EncodePending does as much of the work of Finish as is possible now. It does not change Size, and more rows may
	// follow.
	EncodePending()
	// MoveFrom moves the rows of chunk to the end of this buffer. The chunk is then empty and can be filled again.
	MoveFrom(chunk ChunkedRowBuffer)
}

// A FileEncoding is an Encoding for a format such as Parquet, in which RowBuffer.Finish returns a complete file. Such
// files cannot simply be concatenated, so the encoding provides methods that combine them.
type FileEncoding interface {
	Encoding
	// ChooseSchema is InferSchema for the sink's final columns. It takes types from inputs if the sink has `types: input`,
	// and otherwise warns of those that change. It fails if inputs disagree.
	ChooseSchema(lines [][]byte, buffers *docbuffer.Set, inputs []InputTable, log *slog.Logger) error
	// Join writes one file with the rows of all the given files. It fails if their columns differ and it cannot convert
	// them.
	Join(w io.Writer, files []*io.SectionReader) error
	// AppendableSuffix returns the bytes to append to file so that it also holds the rows of otherFiles. The file is
	// unreadable until all of these bytes are written. A nil result means that the caller should use Join instead.
	AppendableSuffix(file *io.SectionReader, otherFiles []*io.SectionReader) ([]byte, error)
}

// A SliceEncoding is the FileEncoding of a sink that receives slices of tables. Its row buffers take no lines. They get their
// rows through Divide and Combine, and their columns from those rows.
type SliceEncoding interface {
	FileEncoding
	// Divide returns a copy of a slice's rows for each file that gets some. name describes the slice in errors.
	Divide(slice []byte, name string, router RowRouter) ([]NamedRows, error)
	// Combine moves the rows of src, which Divide has returned, to the end of dst. It fails if their types conflict.
	Combine(dst, src RowBuffer) error
	// LineEncoding returns a new encoding that makes a slice of lines, such as replayed dead letters.
	LineEncoding() Encoding
	// ForPublishedFile returns the encoding for adding rows to a file whose types must not change.
	ForPublishedFile() FileEncoding
}

// A RowRouter says where the rows of a slice go.
type RowRouter struct {
	// NameOf returns the name of the file for a row, given as a JSON line. If NameOf is nil, all rows have Name.
	NameOf func(line []byte) (string, error)
	Name   string
	// Reject is called for each row that has no name, or does not fit the declared columns. slice has only that row.
	Reject func(index int, slice []byte, err error)
}

// NamedRows holds the rows of a slice that go to one file.
type NamedRows struct {
	Name  string
	Count int64
	Rows  RowBuffer
}

// A Column is the name and type of a declared Parquet column.
type Column struct{ Name, Type string }

// MaxDescribedFiles is how many files of each tap give their types to a sink with `types: input`. Each costs a read of
// its footer. The rows of further files must fit those types.
const MaxDescribedFiles = 1000

// An InputTable describes a Parquet file or a Postgres table that a tap reads. Either Schema or Columns is set.
type InputTable struct {
	Name    string   // for messages
	Schema  []byte   // in the form of Encoding.Schema
	Columns []Column // a column whose Type is "" has no counterpart in Parquet

	// The fields below are apart from Schema, because a data directory stores its digest.
	LegacyTimestamps []string          // the paths of the timestamps that have only a converted type
	LostTypes        map[string]string // by column, a type that the sink cannot write
	ArrowTraits      json.RawMessage   `json:",omitempty"` // by path, what the sink copies from Arrow's schema
	Sums             []string          // the names that an aggregate has given to its sums, on the way to the sink

	Rows RowOrigin `json:"-"` // The sink sets it.
}

// A RowOrigin says how far a sink can rely on the JSON of its rows for their types.
type RowOrigin int

const (
	// RowsFromJSON may have passed a role that gives JSON, where a date is a string, and a whole float may be an integer.
	RowsFromJSON RowOrigin = iota
	// RowsFromFiles are those of the input's files, which no role has changed.
	RowsFromFiles
	// RowsFromPython have passed Python functions, and each value has the type that it has last had there.
	RowsFromPython
)
