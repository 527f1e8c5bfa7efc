package inputfile

import (
	"io"
	"os"

	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/internal/record/rowtype"
)

// This file adapts Parquet input. The taps of this package deal only in text, so a Parquet file is presented as one JSON
// line per row, and offsets and checksums refer to those lines.
//
// A large file may be divided into byte ranges, so that several nodes can read it. Parquet stores rows in row groups,
// which can be decoded independently. The text of a range consists of the row groups that start within it, and its
// offsets start at 0.

// IsParquet reports whether path names a regular file in the Parquet format.
func IsParquet(path string) bool {
	if _, err := filelist.StatRegular(path); err != nil { // Opening a named pipe would block.
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false // The reader reports the error.
	}
	defer f.Close()
	return text.IsParquet(f)
}

// newParquetReader returns a reader of the rows of f, or nil if f is not Parquet.
func newParquetReader(f text.InputFile, cfg text.Config) *parquet.Reader {
	// An objectFile reads an object in an object store, or one byte range of it.
	o, isObject := f.(*objectFile)
	if !(isObject && o.isParquetRange) && !text.IsParquet(f) {
		return nil
	}
	// Columns lists the columns that the user has selected. Hive adds columns that are not in the file, but in the names of its
	// directories, as in Apache Hive: a directory app=web gives each row the column app with the value web.
	in := parquet.Input{File: f, Name: f.Name(), Columns: cfg.Columns, Hive: text.HiveColumns(cfg, f.Name()), Text: cfg,
		SliceRows: text.SliceRows(cfg)}
	// Set the file's size, and the byte range from First to End in which the row groups to read must start.
	if isObject {
		in.File = objectReaderAt{o}
		in.Size = o.Size
		in.First = o.Start
		in.End = o.End
	} else if info, err := f.Stat(); err == nil { // If Stat fails here, it also fails for the caller, which reports it.
		in.Size = info.Size()
		in.First, in.End = text.RowGroupRange(cfg)
		in.Pruning = text.ReadColumns(cfg) // lets the reader also skip selected columns that no downstream step reads
	}
	return parquet.NewReader(in)
}

// parquetReader returns the file's row decoder, or nil if in is nil or not Parquet.
func (in *File) parquetReader() *parquet.Reader {
	if in == nil || in.decoder == nil {
		return nil
	}
	rows, _ := in.decoder.Converter().(*parquet.Reader)
	return rows
}

// IsParquet reports whether the file's text consists of the rows of a Parquet file.
func (in *File) IsParquet() bool { return in.parquetReader() != nil }

// CollectBinaryValues returns the queue for the binary values of a Parquet file from an offset of its text on, or nil. It must
// be called before any text is read.
func (in *File) CollectBinaryValues(use text.BufferUse, from int64) *text.BinaryValues {
	if rows := in.parquetReader(); rows != nil {
		return rows.CollectBinaryValues(use, from)
	}
	return nil
}

// RowType returns the type of the rows of a Parquet file, or nil. It must not be called before CollectBinaryValues.
func (in *File) RowType() *rowtype.Row {
	if rows := in.parquetReader(); rows != nil {
		return rows.RowType()
	}
	return nil
}

// RowTypeOf is File.RowType for a local file that is not open.
func RowTypeOf(cfg text.Config, path string) (*rowtype.Row, error) {
	in, err := openUnchecked(nil, path, cfg)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	return in.RowType(), nil
}

// RejectCompressedParquet returns an error if start, the first text of a compressed file, is that of Parquet, which needs
// random access. Further reads return the same error.
func (in *File) RejectCompressedParquet(start []byte) error {
	if in.decoder == nil {
		return nil
	}
	err := text.RejectCompressedParquet(in.Name(), start)
	if err != nil {
		in.peeked, in.peekErr = nil, err
	}
	return err
}

// RowGroupFor returns the row group at which decoding must start in order to resume at offset. Resuming also verifies a
// checksum of the last few KiB of text before offset, so decoding starts at the group in which that text begins.
func (in *File) RowGroupFor(offset int64) parquet.RowPosition {
	if rows := in.parquetReader(); rows != nil {
		return rows.RowGroupStart(filepos.ChecksumStart(offset, 0)) // 0 is the offset at which the text begins.
	}
	return parquet.RowPosition{}
}

// discardUpTo drops the decoded text before offset, and returns how many bytes there were. In a Parquet file, it skips
// the row groups before group without decoding them.
func (in *File) discardUpTo(offset int64, group parquet.RowPosition) (int64, error) {
	skipped := int64(0)
	if rows := in.parquetReader(); rows != nil && group.Offset <= offset {
		skipped = rows.Resume(group) // Resume jumps to the group, and returns the offset of its text.
	}
	n, err := io.CopyN(io.Discard, in.decoder, offset-skipped)
	return skipped + n, err
}

// objectReaderAt gives random access to an entire object, even outside the byte range that its objectFile covers. A read
// that starts where the previous one ended continues the same download, without a new request to the store.
type objectReaderAt struct{ file *objectFile }

func (r objectReaderAt) ReadAt(p []byte, offset int64) (n int, err error) {
	o := r.file
	// head holds the first bytes of the object, which were downloaded when it was opened.
	if offset < int64(len(o.head)) {
		n = copy(p, o.head[offset:])
	}
	for n < len(p) && err == nil {
		var more int
		more, err = o.downloadAt(o.view.Context, p[n:], offset+int64(n))
		n += more
	}
	if err != nil && err != io.EOF {
		err = o.wrapError("read", err)
	}
	return n, err
}

// Describe returns the columns of a file, or nothing if it is not Parquet or has none.
func Describe(cfg text.Config, objects *ObjectView, path string) ([]connector.InputTable, error) {
	if info, err := os.Stat(path); objects == nil && err == nil && !info.Mode().IsRegular() { // Opening a named pipe would block.
		return nil, nil
	}
	in, err := openUnchecked(objects, path, cfg)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	if in.parquetReader() == nil {
		return nil, nil
	}
	return in.parquetReader().Describe()
}
