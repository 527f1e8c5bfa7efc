package parquet

import (
	"bytes"
	"io"
	"iter"
	"reflect"
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/connector/text"
)

// Appending in place leaves the old footer inside the file. Once the footers take up more than 1/obsoleteFooterDivisor
// of its size, about 3%, the file is copied instead.
const obsoleteFooterDivisor = 32

// Join concatenates files into one Parquet file, which it writes to w. A Parquet file ends with a footer that holds its
// metadata, so a sink cannot simply append to it. To add rows, the sink writes them to new files. It then either joins
// the old file with those, or appends the result of AppendableSuffix to it.
//
// Join copies the row groups without decoding them. It rejects files that weir did not write, because it would not
// preserve all of their metadata. If the pipeline file declares the sink's columns, Join converts the rows of any file
// with different columns to the declared ones.
func (e *fileEncoding) Join(w io.Writer, files []*io.SectionReader) error {
	if _, err := io.WriteString(w, pqfile.Magic); err != nil {
		return err
	}
	return copyRowGroups(w, int64(len(pqfile.Magic)), &format.FileMetaData{Version: 1, Schema: e.schema, CreatedBy: pqfile.CreatedBy}, e.withDeclaredColumns(files))
}

// withDeclaredColumns yields the files in order. A file whose columns differ from the declared ones is replaced with
// one or more converted files.
func (e *fileEncoding) withDeclaredColumns(files []*io.SectionReader) iter.Seq2[*io.SectionReader, error] {
	return func(yield func(*io.SectionReader, error) bool) {
		for _, f := range files {
			meta, err := readOwnFooter(f)
			if err != nil || !e.needsConversion(meta) {
				if !yield(f, err) {
					return
				}
				continue
			}
			for converted, err := range e.convertFile(f, meta) {
				if !yield(converted, err) {
					return
				}
			}
		}
	}
}

// needsConversion reports whether a file has rows whose columns differ from the declared or widened ones.
func (e *fileEncoding) needsConversion(meta *format.FileMetaData) bool {
	if !e.columnsDeclared && !e.usesInputTypes && !e.mayWiden || meta.NumRows == 0 {
		return false
	}
	root, err := pqfile.TypeOfFile(meta.Schema)
	return err != nil || !e.writesTypesOf(root)
}

// AppendableSuffix returns the row groups of newFiles and a new footer, to be appended to file. The old footer remains
// as a gap between row groups, which readers never look at. The result is nil if Join is the better choice: if the file
// is small, has too many such gaps, or needs conversion.
func (e *fileEncoding) AppendableSuffix(file *io.SectionReader, newFiles []*io.SectionReader) ([]byte, error) {
	if file.Size() < pqfile.MinAppendInPlaceBytes {
		return nil, nil
	}
	meta, err := readOwnFooter(file)
	if err != nil {
		return nil, err
	}
	// All that is outside the row groups is overhead: mostly the current footer and the obsolete ones.
	overheadBytes := file.Size()
	for _, g := range meta.RowGroups {
		overheadBytes -= rowGroupBytes(g)
	}
	if overheadBytes > file.Size()/obsoleteFooterDivisor || e.needsConversion(meta) {
		return nil, nil
	}
	var tail bytes.Buffer
	size := bytes.MinRead + int(overheadBytes)
	for _, f := range newFiles {
		size += int(f.Size())
	}
	tail.Grow(size)
	err = copyRowGroups(&tail, file.Size(), meta, e.withDeclaredColumns(newFiles))
	return tail.Bytes(), err
}

func rowGroupBytes(g format.RowGroup) (size int64) {
	for i := range g.Columns {
		size += g.Columns[i].MetaData.TotalCompressedSize
	}
	return size
}

// readOwnFooter reads the footer of a file that weir wrote, and returns ErrForeignFile for any other file. It also
// checks that the column chunks of each row group are contiguous, as they are in all files that weir writes.
func readOwnFooter(f *io.SectionReader) (*format.FileMetaData, error) {
	meta, footerOffset, err := pqfile.ReadFooter[format.FileMetaData](f, f.Size())
	if pqfile.IsIOError(err) {
		return nil, err
	}
	if err != nil || meta.CreatedBy != pqfile.CreatedBy {
		return nil, pqfile.ErrForeignFile
	}
	offset := int64(len(pqfile.Magic))
	for _, g := range meta.RowGroups {
		if len(g.Columns) == 0 {
			return nil, pqfile.ErrForeignFile
		}
		offset = max(offset, g.Columns[0].MetaData.DataPageOffset) // Skip an obsolete footer that precedes the row group.
		for i := range g.Columns {
			chunk := &g.Columns[i].MetaData
			if chunk.DataPageOffset != offset || chunk.TotalCompressedSize < 0 || chunk.TotalCompressedSize > footerOffset-offset {
				return nil, pqfile.ErrForeignFile
			}
			offset += chunk.TotalCompressedSize
		}
	}
	return meta, nil
}

// copyRowGroups writes the row groups of files to w, followed by a footer. offset is the number of bytes that the
// output file already has, and merged is its metadata so far, to which the copied row groups are added.
func copyRowGroups(w io.Writer, offset int64, merged *format.FileMetaData, files iter.Seq2[*io.SectionReader, error]) error {
	for f, err := range files {
		if err != nil {
			return err
		}
		meta, err := readOwnFooter(f)
		if err != nil {
			return err
		}
		if merged.NumRows > 0 && !reflect.DeepEqual(meta.Schema, merged.Schema) {
			return text.BadDataErrorf("the Parquet file has different columns from the new rows: set columns to those of the file, or put {n} in the name")
		}
		if merged.NumRows == 0 {
			merged.KeyValueMetadata = meta.KeyValueMetadata
		} else if meta.NumRows > 0 && !slices.Equal(merged.KeyValueMetadata, meta.KeyValueMetadata) {
			// Neither is true of all rows, and readers reject a list that lacks its fixed length.
			if merged.KeyValueMetadata, err = pqslice.CommonArrowMetadata(meta.Schema, merged.KeyValueMetadata, meta.KeyValueMetadata); err != nil {
				return text.BadDataErrorf("%w", err)
			}
		}
		merged.Schema = meta.Schema
		merged.ColumnOrders = meta.ColumnOrders
		merged.NumRows += meta.NumRows
		var ranges []byteRange
		for _, g := range meta.RowGroups {
			start, size := g.Columns[0].MetaData.DataPageOffset, rowGroupBytes(g)
			ranges = appendRange(ranges, byteRange{start, size})
			for k := range g.Columns {
				g.Columns[k].MetaData.DataPageOffset += offset - start
			}
			offset += size
			g.Ordinal = int16(len(merged.RowGroups))
			merged.RowGroups = append(merged.RowGroups, g)
		}
		for _, r := range ranges {
			if _, err := io.CopyN(w, io.NewSectionReader(f, r.start, r.size), r.size); err != nil {
				return err
			}
		}
	}
	return pqfile.WriteFooter(w, merged, len(merged.RowGroups))
}

// byteRange is a range of bytes in a file.
type byteRange struct{ start, size int64 }

// appendRange appends r to ranges, merging it with an adjacent last range, so that many small row groups take only one
// copy.
func appendRange(ranges []byteRange, r byteRange) []byteRange {
	if last := len(ranges) - 1; last >= 0 && ranges[last].start+ranges[last].size == r.start {
		ranges[last].size += r.size
		return ranges
	}
	return append(ranges, r)
}
