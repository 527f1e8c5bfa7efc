package connector

import (
	"io"

	"weir/stream"
)

// An Encoding turns JSON lines into rows with fixed columns. All files of a sink have the same ones.
type Encoding interface {
	// Schema returns the columns in a form for Restore, or nil while they are not known.
	Schema() []byte
	// InferSchema takes the columns from the first lines of a sink. It is called only while Schema is nil, which it stays if no line is a row.
	InferSchema(lines [][]byte)
	// RestoreSchema takes the columns that an earlier process has learned. It is called only while Schema is nil.
	RestoreSchema(schema []byte) error
	// NewRowBuffer returns empty Rows. A sink may have thousands, so they must start small. While Schema is nil, they refuse each line.
	NewRowBuffer() RowBuffer
}

// A SeriesEncoding is an Encoding that can continue the files of an earlier run.
type SeriesEncoding interface {
	Encoding
	// SchemaOf returns the columns of a file in the form of Schema, or nil if it tells none.
	SchemaOf(name string, file *io.SectionReader) ([]byte, error)
	// HasColumn reports whether there is a column of that name.
	HasColumn(column string) bool
}

// InferredSchemaPhrase is in the reason of each line that does not fit columns which were guessed. A run knows such dead letters by it.
const InferredSchemaPhrase = "the first rows"

// RowBuffer collects the rows of one file in memory.
type RowBuffer interface {
	// Add copies a line, which is not blank. If that does not fit the columns, it adds nothing, and returns the reason for a dead letter.
	// Different Rows of an Encoding are made and filled at the same time.
	Add(line []byte) error
	// Size returns about how many bytes the rows hold. It is called for each line.
	Size() int
	// Finish returns the encoded rows. It is called once, and at the same time as that of other Rows.
	Finish() ([]byte, error)
}

// ChunkedRowBuffer are Rows that several cores can fill: each fills a piece, which is Rows of the same Encoding.
type ChunkedRowBuffer interface {
	RowBuffer
	// EncodePending does now what it can of the work of Finish. Size stays the same, and more rows may follow.
	EncodePending()
	// MoveFrom moves the rows of a piece to the end of these. The piece is then empty, and can be filled again.
	MoveFrom(piece ChunkedRowBuffer)
}

// A FileEncoding is an Encoding whose Rows finish as a complete file, to which no other can simply be appended.
type FileEncoding interface {
	Encoding
	// Join writes one file with the rows of all files. It fails if their columns differ, and it cannot convert them.
	Join(w io.Writer, files []*io.SectionReader) error
	// AppendableSuffix returns the bytes that, appended to a file, add the rows of more files to it. The file is unreadable until all of them
	// are there. If the result is nil, Join is the better way.
	AppendableSuffix(file *io.SectionReader, more []*io.SectionReader) ([]byte, error)
}

// A Column is one of a Parquet file.
type Column struct{ Name, Type string }

// LineRejecter is a stream.BufferedSink whose Write succeeds without the lines that it cannot store. So their record counts as seen, and
// its other lines are stored once.
type LineRejecter interface {
	// Refused returns the lines that are to be dead letters. It is called for each record of a batch, between Write and Flush. That
	// includes duplicates, whose letters may not have been kept.
	Refused(r *stream.Record) stream.FailedLines
}

// RejectedLines is the method of that name for the wrapper of a sink, which need not be a Refuser.
func RejectedLines(sink stream.BufferedSink, r *stream.Record) stream.FailedLines {
	if s, ok := sink.(LineRejecter); ok {
		return s.Refused(r)
	}
	return nil
}
