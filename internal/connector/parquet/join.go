package parquet

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"iter"
	"math"
	"reflect"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/text"
)

const (
	// extendBytesMin is the size from which a file is extended. Copying a smaller one costs about as much as reading its footer.
	extendBytesMin = 256 << 10
	// wasteShare bounds the old footers within an extended file to 3 % of it.
	wasteShare = 32
)

// Join copies the row groups as they are. It refuses the files of other writers, whose metadata it would not keep whole. If the
// columns are declared, it converts a file that has others.
func (e *encoding) Join(w io.Writer, files []*io.SectionReader) error {
	if _, err := io.WriteString(w, magic); err != nil {
		return err
	}
	return copyGroups(w, int64(len(magic)), &format.FileMetaData{Version: 1, Schema: e.schema, CreatedBy: createdBy}, e.conformed(files))
}

// conformed yields the files, each with the declared columns if there are such.
func (e *encoding) conformed(files []*io.SectionReader) iter.Seq2[*io.SectionReader, error] {
	return func(yield func(*io.SectionReader, error) bool) {
		for _, f := range files {
			meta, err := readOwnFooter(f)
			if err != nil || !e.converts(meta) {
				if !yield(f, err) {
					return
				}
				continue
			}
			for part, err := range e.converted(f, meta.Schema) {
				if !yield(part, err) {
					return
				}
			}
		}
	}
}

// converts reports whether a file has rows with other columns than the declared ones.
func (e *encoding) converts(meta *format.FileMetaData) bool {
	if !e.declared || meta.NumRows == 0 {
		return false
	}
	root, err := shapeOfFile(meta.Schema)
	stored, _ := json.Marshal(root) // It has only strings, numbers and lists.
	return err != nil || !bytes.Equal(stored, e.stored)
}

// AppendableSuffix returns row groups and a new footer. The old footer stays as a gap between row groups, which readers never look at.
func (e *encoding) AppendableSuffix(file *io.SectionReader, more []*io.SectionReader) ([]byte, error) {
	if file.Size() < extendBytesMin {
		return nil, nil
	}
	all, err := readOwnFooter(file)
	if err != nil {
		return nil, err
	}
	waste := file.Size()
	for _, g := range all.RowGroups {
		waste -= groupBytes(g)
	}
	if waste > file.Size()/wasteShare || e.converts(all) {
		return nil, nil
	}
	var tail bytes.Buffer
	err = copyGroups(&tail, file.Size(), all, e.conformed(more))
	return tail.Bytes(), err
}

func groupBytes(g format.RowGroup) (size int64) {
	for i := range g.Columns {
		size += g.Columns[i].MetaData.TotalCompressedSize
	}
	return size
}

var errNotOwn = text.BadDataErrorf("weir adds rows only to a complete Parquet file of its own: move it away, or put {n} in the name")

// readOwnFooter also checks that the chunks of each row group follow each other, as Finish writes them.
func readOwnFooter(f *io.SectionReader) (*format.FileMetaData, error) {
	meta, end, err := readFooter[format.FileMetaData](f, f.Size())
	if _, disk := errors.AsType[*fs.PathError](err); disk {
		return nil, err
	}
	if err != nil || meta.CreatedBy != createdBy {
		return nil, errNotOwn
	}
	at := int64(len(magic))
	for _, g := range meta.RowGroups {
		if len(g.Columns) == 0 {
			return nil, errNotOwn
		}
		at = max(at, g.Columns[0].MetaData.DataPageOffset)
		for i := range g.Columns {
			chunk := &g.Columns[i].MetaData
			if chunk.DataPageOffset != at || chunk.TotalCompressedSize < 0 || chunk.TotalCompressedSize > end-at {
				return nil, errNotOwn
			}
			at += chunk.TotalCompressedSize
		}
	}
	return meta, nil
}

// copyGroups writes the row groups of files and a footer. w continues a file that has offset bytes and the row groups of all.
func copyGroups(w io.Writer, offset int64, all *format.FileMetaData, files iter.Seq2[*io.SectionReader, error]) error {
	for f, err := range files {
		if err != nil {
			return err
		}
		meta, err := readOwnFooter(f)
		if err != nil {
			return err
		}
		if all.NumRows > 0 && !reflect.DeepEqual(meta.Schema, all.Schema) {
			return text.BadDataErrorf("the Parquet file has other columns than the new rows: set columns to those of the file, or put {n} in the name")
		}
		all.Schema = meta.Schema
		all.ColumnOrders = meta.ColumnOrders
		all.NumRows += meta.NumRows
		var spans []span
		for _, g := range meta.RowGroups {
			start, size := g.Columns[0].MetaData.DataPageOffset, groupBytes(g)
			spans = addSpan(spans, span{start, size})
			for k := range g.Columns {
				g.Columns[k].MetaData.DataPageOffset += offset - start
			}
			offset += size
			g.Ordinal = int16(len(all.RowGroups))
			all.RowGroups = append(all.RowGroups, g)
		}
		for _, s := range spans {
			if _, err := io.CopyN(w, io.NewSectionReader(f, s.start, s.size), s.size); err != nil {
				return err
			}
		}
	}
	footer, err := appendFooter(nil, all)
	if err != nil {
		return err
	}
	if len(footer) > footerBytesMax || len(all.RowGroups) > math.MaxInt16 {
		return text.BadDataErrorf("the Parquet file has no room for more row groups: put {n} in the name")
	}
	_, err = w.Write(footer)
	return err
}

// span is a range of bytes in a file.
type span struct{ start, size int64 }

// addSpan merges neighbours, so that many small row groups take one copy.
func addSpan(spans []span, s span) []span {
	if last := len(spans) - 1; last >= 0 && spans[last].start+spans[last].size == s.start {
		spans[last].size += s.size
		return spans
	}
	return append(spans, s)
}
