package parquet

import (
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
)

// createdBy marks the files that weir wrote. weir adds rows to an existing file only if it has this mark. The version is
// that of the file layout. It must be present, because readers ignore the statistics of a file without one.
const createdBy = "weir version 1.0.0"

// Finish encodes the buffered rows as a complete Parquet file with one row group.
func (b *rowBuffer) Finish() ([]byte, error) {
	if b.root == nil { // No row has provided columns, and readers reject a file without any.
		return NewEncoding([]connector.Column{{Name: "empty", Type: string(kindText)}}).NewRowBuffer().Finish()
	}
	file := []byte(magic)
	meta := &format.FileMetaData{Version: 1, Schema: b.schema, NumRows: b.numRows, CreatedBy: createdBy}
	meta.ColumnOrders = slices.Repeat([]format.ColumnOrder{{Value: new(format.TypeDefinedOrder)}}, len(b.leafColumns))
	if b.numRows == 0 {
		return appendFooter(file, meta)
	}
	group := format.RowGroup{NumRows: b.numRows}
	size := 0
	for i, l := range b.leafColumns {
		b.writer.flushPage(l, &b.columns[i])
		for _, p := range b.columns[i].pages {
			if p.err != nil {
				return nil, p.err
			}
			size += len(p.bytes)
		}
	}
	file = slices.Grow(file, size)
	for i, l := range b.leafColumns {
		var chunk format.ColumnMetaData
		file, chunk = appendColumnChunk(file, l, b.columns[i].pages)
		group.Columns = append(group.Columns, format.ColumnChunk{MetaData: chunk})
		group.TotalByteSize += chunk.TotalUncompressedSize
	}
	b.columns = nil
	b.writer = pageWriter{}
	meta.RowGroups = append(meta.RowGroups, group)
	return appendFooter(file, meta)
}

// appendColumnChunk appends the pages of one column to file, and returns the chunk's metadata for the footer.
func appendColumnChunk(file []byte, l leafColumn, pages []encodedPage) ([]byte, format.ColumnMetaData) {
	chunk := format.ColumnMetaData{
		Type:           l.typ,
		Encoding:       []format.Encoding{format.Plain, format.RLE},
		PathInSchema:   l.path,
		Codec:          format.Zstd,
		DataPageOffset: int64(len(file)),
	}
	for _, p := range pages {
		file = append(file, p.bytes...)
		chunk.NumValues += int64(p.numEntries)
		chunk.TotalUncompressedSize += int64(p.uncompressedSize)
		chunk.TotalCompressedSize += int64(len(p.bytes))
		chunk.Statistics.NullCount += p.stats.NullCount
		if p.stats.MinValue != nil {
			extendBounds(&chunk.Statistics, p.stats.MinValue)
			extendBounds(&chunk.Statistics, p.stats.MaxValue)
		}
	}
	return file, chunk
}
