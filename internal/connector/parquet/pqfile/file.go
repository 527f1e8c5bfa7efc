// Package pqfile decodes the Parquet file format, and has the parts of it that all of weir's writers share.
//
// A Parquet file divides its rows into row groups. Each column of a row group is stored as a column chunk, which is a sequence of
// compressed pages. A page has the column's values, along with small integers, called levels, that record where nulls and list
// boundaries occur. The file ends in a footer with the metadata. ReadFooter decodes that, a ColumnReader is a cursor over one
// chunk, and a tree of Nodes assembles the JSON of a row from those cursors.
//
// The package takes the metadata types and the encodings from parquet-go, but not its file reader. That allocates whatever a
// damaged file claims to need, and a damaged LZ4 page makes it allocate until the process dies.
package pqfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"github.com/parquet-go/parquet-go/encoding/thrift"

	"weir/internal/connector/text"
)

const (
	Magic          = "PAR1"
	magicEncrypted = "PARE"
	// trailerBytes is the size of what follows the footer: the footer's length and the magic number.
	trailerBytes = 8
	// MaxFooterBytes limits the footer to a size that is enough for half a million column chunks.
	MaxFooterBytes = 64 << 20
)

// A RejectionError says why a file cannot be read and what the user can do about it. Its text continues a sentence that
// starts with the file's name.
type RejectionError string

func (r RejectionError) Error() string { return string(r) }

// DescribeError turns an error from reading the named file into a message for the user. Errors of the disk or the
// object store both arrive as a *fs.PathError, and are returned unchanged. Anything else
// that is not a RejectionError is reported as a damaged file.
func DescribeError(name string, err error) error {
	if IsIOError(err) {
		return err
	}
	if rejection, ok := errors.AsType[RejectionError](err); ok {
		return text.BadDataErrorf("%s %v", name, rejection)
	}
	return text.BadDataErrorf("%s is a damaged Parquet file (%.200v): copy or write it again", name, err)
}

// IsIOError reports whether an error comes from the disk or the object store, and not from a file's content.
func IsIOError(err error) bool {
	_, ok := errors.AsType[*fs.PathError](err)
	return ok
}

// ReadFooter returns the metadata of a file, and the offset at which the metadata starts. T is format.FileMetaData for
// all of the metadata, Footer for only the fields that are needed to read the rows, or another struct with some of them.
func ReadFooter[T any](f io.ReaderAt, size int64) (*T, int64, error) {
	var trailer [trailerBytes]byte
	if size > trailerBytes {
		if err := ReadFullAt(f, trailer[:], size-trailerBytes); err != nil {
			return nil, 0, err
		}
	}
	length := int64(binary.LittleEndian.Uint32(trailer[:]))
	start := size - trailerBytes - length
	switch {
	case string(trailer[4:]) == magicEncrypted:
		return nil, 0, RejectionError("is an encrypted Parquet file: decrypt it first")
	case string(trailer[4:]) != Magic:
		return nil, 0, RejectionError("lacks the footer of a Parquet file, so it is truncated or is still being written: read it when it is complete")
	case start < int64(len(Magic)):
		return nil, 0, errors.New("its footer is longer than the file")
	case length > MaxFooterBytes:
		return nil, 0, RejectionError(fmt.Sprintf("has a Parquet footer above %d MiB: write it with fewer row groups", MaxFooterBytes>>20))
	}
	data := make([]byte, length)
	if err := ReadFullAt(f, data, start); err != nil {
		return nil, 0, err
	}
	meta := new(T)
	if _, err := UnmarshalThrift(data, meta); err != nil {
		return nil, 0, errors.New("its footer cannot be decoded")
	}
	return meta, start, nil
}

// AppendFooter appends the end of a file: the metadata, its length, and the magic number.
func AppendFooter[T any](dst []byte, meta *T) ([]byte, error) {
	footer, err := thrift.Marshal(new(thrift.CompactProtocol), meta)
	dst = append(dst, footer...)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(footer)))
	return append(dst, Magic...), err
}

// WriteFooter ends a file that has the given number of row groups. It returns ErrFileFull if readers could not open the result.
func WriteFooter[T any](w io.Writer, meta *T, rowGroups int) error {
	footer, err := AppendFooter(nil, meta)
	if err != nil {
		return err
	}
	if len(footer) > MaxFooterBytes || rowGroups > math.MaxInt16 {
		return ErrFileFull
	}
	_, err = w.Write(footer)
	return err
}

// ReadFullAt fills p from the given offset. A short read gives io.ErrUnexpectedEOF.
func ReadFullAt(f io.ReaderAt, p []byte, offset int64) error {
	switch n, err := f.ReadAt(p, offset); {
	case n == len(p):
		return nil
	case err == io.EOF:
		return io.ErrUnexpectedEOF
	default:
		return err
	}
}

// RecoverAsError, when deferred, turns a panic into an error. The decoders of parquet-go index out of range on some
// damaged inputs.
func RecoverAsError(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%v", p)
	}
}

// SectionOf presents data as a file.
func SectionOf(data []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
}

// CreatedBy marks the files that weir wrote. weir adds rows to an existing file only if it has this mark. The version
// number in it is that of the file layout. Parquet readers ignore a file's statistics if the mark has no version number.
const CreatedBy = "weir version 1.0.0"

// ErrForeignFile rejects an existing file whose metadata a sink could not preserve.
var ErrForeignFile = text.BadDataErrorf("weir adds rows only to a complete Parquet file of its own: move it away, or put {n} in the name")

// ErrFileFull reports that a footer would exceed what readers accept.
var ErrFileFull = text.BadDataErrorf("the Parquet file has no room for more row groups: put {n} in the name")

// MinAppendInPlaceBytes is the smallest file that is appended to in place. Copying a smaller one costs about as much as
// reading its footer.
const MinAppendInPlaceBytes = 256 << 10
