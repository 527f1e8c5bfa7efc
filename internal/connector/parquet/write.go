package parquet

import (
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
)

// createdBy marks the files that Join can copy. The version is that of their layout: readers ignore statistics without one.
const createdBy = "weir version 1.0.0"

// Finish returns a file with one row group.
func (r *rows) Finish() ([]byte, error) {
	if r.root == nil { // No row has told the columns, and readers refuse a file without any.
		return NewEncoding([]connector.Column{{Name: "empty", Type: string(kindText)}}).NewRowBuffer().Finish()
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
