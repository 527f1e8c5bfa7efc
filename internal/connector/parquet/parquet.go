// Package parquet converts the rows of Parquet files into JSON lines, and JSON lines into Parquet files. For
// `records: table`, it also splits files into slices and joins those again, which DESIGN.md describes.
//
// A Parquet file divides its rows into row groups. Each column of a row group is stored as a column chunk, which is a
// sequence of compressed pages. A page has the column's values, along with small integers, called levels, that record
// where nulls and list boundaries occur. The file ends in a footer with the metadata. Data flows through these types:
//
//	reading: file ──> chunkReader (pages) ──> columnReader (levels, values) ──> schemaNode (nesting) ──> Reader
//	writing: line ──> rowBuffer (levels, values), guided by a tree of fieldSchema ──> file
//
// The package takes the metadata types and the encodings from parquet-go, but neither its file reader nor its writer.
// That reader allocates whatever a damaged file claims to need, and a damaged LZ4 page makes it allocate until the
// process dies. That writer cannot roll back a row that turns out not to fit the schema.
//
// The package opens no files and starts no goroutines.
package parquet

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/text"
	"weir/stream"
)

const (
	magic          = "PAR1"
	magicEncrypted = "PARE"
	// trailerBytes is the size of what follows the footer: the footer's length and the magic number.
	trailerBytes = 8
	// maxFooterBytes limits the footer to a size that is enough for half a million column chunks.
	maxFooterBytes = 64 << 20
)

// A rejectionError says why a file cannot be read and what the user can do about it. Its text continues a sentence that
// starts with the file's name.
type rejectionError string

func (r rejectionError) Error() string { return string(r) }

// describeError turns an error from reading the named file into a message for the user. Errors of the disk or the
// object store both arrive as a *fs.PathError, and are returned unchanged, as is that of a text.TypeCheck. Anything else
// that is not a rejectionError is reported as a damaged file.
func describeError(name string, err error) error {
	_, isConfigErr := errors.AsType[*stream.ConfigError](err)
	if _, isIOErr := errors.AsType[*fs.PathError](err); isIOErr || isConfigErr {
		return err
	}
	if rejection, ok := errors.AsType[rejectionError](err); ok {
		return text.BadDataErrorf("%s %v", name, rejection)
	}
	return text.BadDataErrorf("%s is a damaged Parquet file (%.200v): copy or write it again", name, err)
}

// readFooter returns the metadata of a file, and the offset at which the metadata starts. T is format.FileMetaData for
// all of the metadata, fileFooter for only the fields that are needed to read the rows, or tableFooter for those that are
// needed to copy them.
func readFooter[T fileFooter | tableFooter | format.FileMetaData](f io.ReaderAt, size int64) (*T, int64, error) {
	var trailer [trailerBytes]byte
	if size > trailerBytes {
		if err := readFullAt(f, trailer[:], size-trailerBytes); err != nil {
			return nil, 0, err
		}
	}
	length := int64(binary.LittleEndian.Uint32(trailer[:]))
	start := size - trailerBytes - length
	switch {
	case string(trailer[4:]) == magicEncrypted:
		return nil, 0, rejectionError("is an encrypted Parquet file: decrypt it first")
	case string(trailer[4:]) != magic:
		return nil, 0, rejectionError("lacks the footer of a Parquet file, so it is truncated or is still being written: read it when it is complete")
	case start < int64(len(magic)):
		return nil, 0, errors.New("its footer is longer than the file")
	case length > maxFooterBytes:
		return nil, 0, rejectionError(fmt.Sprintf("has a Parquet footer above %d MiB: write it with fewer row groups", maxFooterBytes>>20))
	}
	data := make([]byte, length)
	if err := readFullAt(f, data, start); err != nil {
		return nil, 0, err
	}
	meta := new(T)
	if _, err := unmarshalThrift(data, meta); err != nil {
		return nil, 0, errors.New("its footer cannot be decoded")
	}
	return meta, start, nil
}

// appendFooter appends the end of a file: the metadata, its length, and the magic number.
func appendFooter[T tableFooter | format.FileMetaData](dst []byte, meta *T) ([]byte, error) {
	footer, err := thrift.Marshal(new(thrift.CompactProtocol), meta)
	dst = append(dst, footer...)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(footer)))
	return append(dst, magic...), err
}

// readFullAt fills p from the given offset. A short read gives io.ErrUnexpectedEOF.
func readFullAt(f io.ReaderAt, p []byte, offset int64) error {
	switch n, err := f.ReadAt(p, offset); {
	case n == len(p):
		return nil
	case err == io.EOF:
		return io.ErrUnexpectedEOF
	default:
		return err
	}
}

// unmarshalThrift decodes the start of data into dst, and returns the number of bytes consumed. The decoded fields may
// point into data.
func unmarshalThrift[T fileFooter | tableFooter | format.FileMetaData | format.PageHeader | format.LogicalType](data []byte, dst *T) (_ int, err error) {
	defer recoverAsError(&err)
	r := &boundedThriftReader{BytesReader: new(thrift.CompactProtocol).NewReaderFromBytes(data), data: data}
	err = thrift.NewDecoder(r).Decode(dst)
	return r.BytesRead(), err
}

// recoverAsError, when deferred, turns a panic into an error. The decoders of parquet-go index out of range on some
// damaged inputs.
func recoverAsError(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%v", p)
	}
}

// maxListLength limits the length of any list in the metadata, such as the list of row groups.
const maxListLength = 1 << 18

// boundedThriftReader rejects an implausibly long list before the decoder allocates memory for it.
type boundedThriftReader struct {
	thrift.BytesReader
	data []byte // the entire input
}

func (r *boundedThriftReader) ReadList() (thrift.List, error) {
	list, err := r.BytesReader.ReadList()
	if int(list.Size) > min(maxListLength, len(r.data)-r.BytesRead()) { // Each element takes at least one byte.
		return thrift.List{}, io.ErrUnexpectedEOF
	}
	return list, err
}

// Discard forwards to the underlying reader, whose own Discard the embedded interface does not expose. The decoder needs
// this method to skip unknown fields.
func (r *boundedThriftReader) Discard(n int) (int, error) {
	return r.BytesReader.(interface{ Discard(int) (int, error) }).Discard(n)
}
