package parquet

import (
	"slices"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/parquet/pqslice"
)

// footerBytesPerField is room for a footer, which would otherwise copy the file when it is appended.
const footerBytesPerField = 512

// pageEncodings are those of the values and of the levels.
var pageEncodings = []format.Encoding{format.Plain, format.RLE}

// Finish encodes the rows that the buffer has collected as a complete Parquet file with one row group. The buffer's
// column data is released. Parquet flattens nested fields, and stores only the leaves of the schema tree as columns.
func (b *rowBuffer) Finish() ([]byte, error) {
	// The schema tree, b.root, is nil if no columns were declared and none could be inferred from a row. Readers reject a
	// file without columns, so write one with a placeholder column and no rows.
	if b.root == nil {
		return NewEncoding([]connector.Column{{Name: "empty", Type: string(coltype.KindText)}}).NewRowBuffer().Finish()
	}
	file := []byte(pqfile.Magic)
	meta := &format.FileMetaData{Version: 1, Schema: b.schema, NumRows: b.numRows, CreatedBy: pqfile.CreatedBy, KeyValueMetadata: b.metadata}
	meta.ColumnOrders = slices.Repeat([]format.ColumnOrder{{Value: new(format.TypeDefinedOrder)}}, len(b.leafColumns))
	if b.numRows == 0 {
		return pqfile.AppendFooter(file, meta)
	}
	if len(b.unevenLists) > 0 {
		meta.KeyValueMetadata = pqslice.ArrowMetadata(b.root, b.schema, b.unevenLists)
	}
	group := format.RowGroup{NumRows: b.numRows}
	size := 0
	for i, leaf := range b.leafColumns {
		b.writer.flushPage(leaf, &b.columns[i])
		for _, page := range b.columns[i].pages {
			if page.err != nil {
				return nil, page.err
			}
			size += len(page.header) + len(page.data)
		}
	}
	file = slices.Grow(file, size+footerBytesPerField*len(b.schema))
	for i, leaf := range b.leafColumns {
		var chunk format.ColumnMetaData
		file, chunk = appendColumnChunk(file, leaf, b.columns[i].pages)
		group.Columns = append(group.Columns, format.ColumnChunk{MetaData: chunk})
		group.TotalByteSize += chunk.TotalUncompressedSize
	}
	b.columns = nil
	b.writer = pageWriter{}
	meta.RowGroups = append(meta.RowGroups, group)
	return pqfile.AppendFooter(file, meta)
}

// appendColumnChunk appends the pages of one column to file, and returns the chunk's metadata for the footer.
func appendColumnChunk(file []byte, leaf leafColumn, pages []encodedPage) ([]byte, format.ColumnMetaData) {
	chunk := format.ColumnMetaData{
		Type:           leaf.typ,
		Encoding:       pageEncodings,
		PathInSchema:   leaf.path,
		Codec:          format.Zstd,
		DataPageOffset: int64(len(file)),
	}
	for _, page := range pages {
		file = append(append(file, page.header...), page.data...)
		chunk.NumValues += int64(page.numEntries)
		chunk.TotalUncompressedSize += int64(page.uncompressedSize)
		chunk.TotalCompressedSize += int64(len(page.header) + len(page.data))
		chunk.Statistics.NullCount += page.stats.NullCount
		if page.stats.MinValue != nil {
			extendBounds(&chunk.Statistics, page.stats.MinValue)
			extendBounds(&chunk.Statistics, page.stats.MaxValue)
		}
	}
	return file, chunk
}
