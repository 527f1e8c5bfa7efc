package read

import (
	"io"
	"os"

	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
)

// The text of a Parquet file is its rows as lines. That of a range is the rows of the groups that begin in it, from the offset 0.

// IsParquet reports whether a path names a regular file of Parquet.
func IsParquet(path string) bool {
	if _, err := statRegular(path); err != nil { // Opening a named pipe would wait.
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false // Reading the file reports it.
	}
	defer f.Close()
	return text.IsParquet(f)
}

// rowsOf returns nil for a file that is not Parquet.
func rowsOf(f text.InputFile, c text.Config) *parquet.Reader {
	o, isObject := f.(*objectFile)
	if !(isObject && o.groups) && !text.IsParquet(f) {
		return nil
	}
	in := parquet.Input{File: f, Name: f.Name(), Columns: c.Columns, Hive: text.HiveColumns(c, f.Name())}
	if isObject {
		in.File = wholeObject{o}
		in.Size = o.Size
		in.First = o.first
		in.End = o.end
	} else if info, err := f.Stat(); err == nil { // Else openFile fails.
		in.Size = info.Size()
		in.First, in.End = text.RowGroupRange(c)
		in.Pruning = text.ReadColumns(c)
	}
	return parquet.NewReader(in)
}

// rows returns nil unless the input is open and Parquet.
func (in *input) rows() *parquet.Reader {
	if in == nil || in.packed == nil {
		return nil
	}
	rows, _ := in.packed.Converter().(*parquet.Reader)
	return rows
}

// groupOf returns the row group from which a reader gets to an offset, and to the text that its checksum covers.
func (in *input) groupOf(offset int64) parquet.RowPosition {
	if rows := in.rows(); rows != nil {
		return rows.RowGroupStart(sumFrom(offset, 0))
	}
	return parquet.RowPosition{}
}

// discard drops the decoded text before an offset, and returns how much there was. It skips the row groups before a known one.
func (in *input) discard(offset int64, group parquet.RowPosition) (int64, error) {
	skipped := int64(0)
	if rows := in.rows(); rows != nil && group.Offset <= offset {
		skipped = rows.Resume(group)
	}
	n, err := io.CopyN(io.Discard, in.packed, offset-skipped)
	return skipped + n, err
}

// wholeObject reads any bytes of an object. Reads that follow each other share a request.
type wholeObject struct{ file *objectFile }

func (w wholeObject) ReadAt(p []byte, offset int64) (n int, err error) {
	o := w.file
	if offset < int64(len(o.head)) {
		n = copy(p, o.head[offset:])
	}
	for n < len(p) && err == nil {
		var more int
		more, err = o.download(o.view.ctx, p[n:], offset+int64(n))
		n += more
	}
	if err != nil && err != io.EOF {
		err = o.fault("read", err)
	}
	return n, err
}
