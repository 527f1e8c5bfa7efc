// Package parquet turns the rows of Parquet files into JSON lines, and JSON lines into Parquet files:
//
//	file ──> chunk (pages) ──> column (levels, values) ──> node (nesting) ──> Reader
//	line ──> rows (levels, values), by a tree of shapes ──> file
//
// The metadata and the encodings are those of parquet-go. Its reader of files is not used: it allocates whatever a damaged file
// claims, and a damaged page of LZ4 makes it allocate until the process dies. Its writer cannot take back a row that does not fit.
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
)

const (
	magic          = "PAR1"
	magicEncrypted = "PARE"
	// tailBytes follow the footer: its length, and the magic.
	tailBytes = 8
	// footerBytesMax is enough for half a million column chunks.
	footerBytesMax = 64 << 20
)

// A refusal says why a file cannot be read, and what helps. It continues a sentence that begins with the file's name.
type refusal string

func (r refusal) Error() string { return string(r) }

// explain returns the sentence for an error in a file. Errors of the disk or the store stay as they are.
func explain(name string, err error) error {
	if _, ok := errors.AsType[*fs.PathError](err); ok {
		return err
	}
	if why, ok := errors.AsType[refusal](err); ok {
		return text.BadDataErrorf("%s %v", name, why)
	}
	return text.BadDataErrorf("%s is a damaged Parquet file (%.200v): copy or write it again", name, err)
}

// readFooter returns the metadata of a file, and the offset at which that begins.
func readFooter[T footer | format.FileMetaData](f io.ReaderAt, size int64) (*T, int64, error) {
	var tail [tailBytes]byte
	if size > tailBytes {
		if err := readAt(f, tail[:], size-tailBytes); err != nil {
			return nil, 0, err
		}
	}
	length := int64(binary.LittleEndian.Uint32(tail[:]))
	start := size - tailBytes - length
	switch {
	case string(tail[4:]) == magicEncrypted:
		return nil, 0, refusal("is an encrypted Parquet file: decrypt it first")
	case string(tail[4:]) != magic:
		return nil, 0, refusal("lacks the footer of a Parquet file, so it was cut short or is still being written: read it when it is complete")
	case start < int64(len(magic)):
		return nil, 0, errors.New("its footer is longer than the file")
	case length > footerBytesMax:
		return nil, 0, refusal(fmt.Sprintf("has a Parquet footer above %d MiB: write it with fewer row groups", footerBytesMax>>20))
	}
	data := make([]byte, length)
	if err := readAt(f, data, start); err != nil {
		return nil, 0, err
	}
	meta := new(T)
	if _, err := unmarshal(data, meta); err != nil {
		return nil, 0, errors.New("its footer cannot be decoded")
	}
	return meta, start, nil
}

// appendFooter appends the end of a file.
func appendFooter(dst []byte, meta *format.FileMetaData) ([]byte, error) {
	footer, err := thrift.Marshal(new(thrift.CompactProtocol), meta)
	dst = append(dst, footer...)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(footer)))
	return append(dst, magic...), err
}

func readAt(f io.ReaderAt, p []byte, offset int64) error {
	switch n, err := f.ReadAt(p, offset); {
	case n == len(p):
		return nil
	case err == io.EOF:
		return io.ErrUnexpectedEOF
	default:
		return err
	}
}

// unmarshal decodes the start of data, to which the result refers, and returns how many bytes that took.
func unmarshal[T footer | format.FileMetaData | format.PageHeader](data []byte, to *T) (_ int, err error) {
	defer contain(&err)
	r := &boundedReader{BytesReader: new(thrift.CompactProtocol).NewReaderFromBytes(data), size: len(data)}
	err = thrift.NewDecoder(r).Decode(to)
	return r.BytesRead(), err
}

// contain turns a panic into an error. The decoders of parquet-go index beyond some damaged inputs.
func contain(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%v", p)
	}
}

// listMax is the length of the longest list in metadata, such as that of the row groups.
const listMax = 1 << 18

// boundedReader refuses a list that is too long before the decoder allocates it.
type boundedReader struct {
	thrift.BytesReader
	size int
}

func (r *boundedReader) ReadList() (thrift.List, error) {
	list, err := r.BytesReader.ReadList()
	if int(list.Size) > min(listMax, r.size-r.BytesRead()) {
		return thrift.List{}, io.ErrUnexpectedEOF
	}
	return list, err
}

// Discard is how the decoder skips a field that it does not know.
func (r *boundedReader) Discard(n int) (int, error) {
	return r.BytesReader.(interface{ Discard(int) (int, error) }).Discard(n)
}
