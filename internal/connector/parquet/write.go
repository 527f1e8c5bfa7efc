package parquet

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"reflect"
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
)

// createdBy marks the files that Join can copy. The version is that of their layout: readers ignore statistics without one.
const createdBy = "weir version 1.0.0"

// Finish returns a file with one row group.
func (r *rows) Finish() ([]byte, error) {
	if r.root == nil { // No row has told the columns, and readers refuse a file without any.
		return NewEncoding([]connector.Column{{Name: "empty", Type: string(kindText)}}).NewRows().Finish()
	}
	file := []byte(magic)
	meta := &format.FileMetaData{Version: 1, Schema: r.schema, NumRows: r.count, CreatedBy: createdBy}
	meta.ColumnOrders = slices.Repeat([]format.ColumnOrder{{Value: new(format.TypeDefinedOrder)}}, len(r.leaves))
	if r.count == 0 {
		return appendFooter(file, meta)
	}
	group := format.RowGroup{NumRows: r.count}
	size := 0
	for i, l := range r.leaves {
		r.writer.write(l, &r.columns[i])
		for _, p := range r.columns[i].pages {
			if p.err != nil {
				return nil, p.err
			}
			size += len(p.bytes)
		}
	}
	file = slices.Grow(file, size)
	for i, l := range r.leaves {
		var chunk format.ColumnMetaData
		file, chunk = appendChunk(file, l, r.columns[i].pages)
		group.Columns = append(group.Columns, format.ColumnChunk{MetaData: chunk})
		group.TotalByteSize += chunk.TotalUncompressedSize
	}
	r.columns = nil
	r.writer = pageWriter{}
	meta.RowGroups = append(meta.RowGroups, group)
	return appendFooter(file, meta)
}

// appendChunk appends the pages of a column to a file.
func appendChunk(file []byte, l leaf, pages []page) ([]byte, format.ColumnMetaData) {
	chunk := format.ColumnMetaData{
		Type:           l.typ,
		Encoding:       []format.Encoding{format.Plain, format.RLE},
		PathInSchema:   l.path,
		Codec:          format.Zstd,
		DataPageOffset: int64(len(file)),
	}
	for _, p := range pages {
		file = append(file, p.bytes...)
		chunk.NumValues += int64(p.entries)
		chunk.TotalUncompressedSize += int64(p.plainBytes)
		chunk.TotalCompressedSize += int64(len(p.bytes))
		chunk.Statistics.NullCount += p.stats.NullCount
		if p.stats.MinValue != nil {
			widen(&chunk.Statistics, p.stats.MinValue)
			widen(&chunk.Statistics, p.stats.MaxValue)
		}
	}
	return file, chunk
}

// Join copies the row groups as they are. It refuses the files of other writers, whose metadata it would not keep whole.
func (e *encoding) Join(w io.Writer, files []*io.SectionReader) error {
	if _, err := io.WriteString(w, magic); err != nil {
		return err
	}
	all := &format.FileMetaData{Version: 1, Schema: e.schema, CreatedBy: createdBy}
	shift := int64(0)
	for _, f := range files {
		meta, end, err := readFooter(f, f.Size())
		switch _, disk := errors.AsType[*fs.PathError](err); {
		case disk:
			return err
		case err != nil || meta.CreatedBy != createdBy:
			return dataError("weir adds rows only to a complete Parquet file of its own: move it away, or put {n} in the name")
		case all.NumRows > 0 && !reflect.DeepEqual(meta.Schema, all.Schema):
			return dataError("the Parquet file has other columns than the new rows: set columns to those of the file, or put {n} in the name")
		}
		all.Schema = meta.Schema
		all.ColumnOrders = meta.ColumnOrders
		all.NumRows += meta.NumRows
		for _, g := range meta.RowGroups {
			for k := range g.Columns {
				g.Columns[k].MetaData.DataPageOffset += shift
			}
			g.Ordinal = int16(len(all.RowGroups))
			all.RowGroups = append(all.RowGroups, g)
		}
		size := end - int64(len(magic))
		if _, err := io.CopyN(w, io.NewSectionReader(f, int64(len(magic)), size), size); err != nil {
			return err
		}
		shift += size
	}
	footer, err := appendFooter(nil, all)
	if err != nil {
		return err
	}
	if len(footer) > footerBytesMax || len(all.RowGroups) > math.MaxInt16 {
		return dataError("the Parquet file has no room for more row groups: put {n} in the name")
	}
	_, err = w.Write(footer)
	return err
}
