package parquet

import (
	"bytes"
	"cmp"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"math/bits"
	"reflect"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go/encoding/rle"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
)

// createdBy marks the files that Join can copy. The version is that of their layout: readers ignore statistics without one.
const createdBy = "weir version 1.0.0"

// zstdEncoder serves one page for each core at a time, with a small window, so its memory does not grow with the partitions.
var zstdEncoder = sync.OnceValue(func() *zstd.Encoder {
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(512<<10)) // The options are valid.
	return e
})

// Finish returns a file with one row group, in which each column is one page.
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
	w := pageWriter{file: file, packed: make([]byte, 0, 1<<10)} // Without a buffer, zstd allocates the size of its input.
	for i, l := range r.leaves {
		chunk, err := w.write(l, &r.columns[i])
		if err != nil {
			return nil, err
		}
		group.Columns = append(group.Columns, format.ColumnChunk{MetaData: chunk})
		group.TotalByteSize += chunk.TotalUncompressedSize
	}
	r.columns = nil
	meta.RowGroups = append(meta.RowGroups, group)
	return appendFooter(w.file, meta)
}

// pageWriter appends pages to a file.
type pageWriter struct {
	file          []byte
	plain, packed []byte // the last page
}

func (w *pageWriter) write(l leaf, c *entries) (none format.ColumnMetaData, err error) {
	w.plain = w.plain[:0]
	if err := cmp.Or(w.addLevels(c.reps, l.rep), w.addLevels(c.defs, l.def)); err != nil {
		return none, err
	}
	if l.typ == format.Boolean {
		w.plain = packBits(w.plain, c.data)
	} else {
		w.plain = append(w.plain, c.data...)
	}
	w.packed = zstdEncoder().EncodeAll(w.plain, w.packed[:0])
	stats := statistics(l, c)
	header, err := thrift.Marshal(new(thrift.CompactProtocol), &format.PageHeader{
		Type:                 format.DataPage,
		UncompressedPageSize: int32(len(w.plain)),
		CompressedPageSize:   int32(len(w.packed)),
		CRC:                  int32(crc32.ChecksumIEEE(w.packed)),
		DataPageHeader: thrift.New(format.DataPageHeader{
			NumValues: int32(len(c.defs)), DefinitionLevelEncoding: format.RLE, RepetitionLevelEncoding: format.RLE, Statistics: stats,
		}),
	})
	offset := len(w.file)
	w.file = append(append(w.file, header...), w.packed...)
	return format.ColumnMetaData{
		Type:                  l.typ,
		Encoding:              []format.Encoding{format.Plain, format.RLE},
		PathInSchema:          l.path,
		Codec:                 format.Zstd,
		NumValues:             int64(len(c.defs)),
		TotalUncompressedSize: int64(len(header) + len(w.plain)),
		TotalCompressedSize:   int64(len(header) + len(w.packed)),
		DataPageOffset:        int64(offset),
		Statistics:            stats,
	}, err
}

func (w *pageWriter) addLevels(levels []uint8, highest uint8) error {
	if highest == 0 {
		return nil
	}
	runs, err := (&rle.Encoding{BitWidth: bits.Len8(highest)}).EncodeLevels(nil, levels)
	w.plain = appendSized(w.plain, runs)
	return err
}

func packBits(dst, booleans []byte) []byte {
	for i, b := range booleans {
		if i%8 == 0 {
			dst = append(dst, 0)
		}
		dst[len(dst)-1] |= b << (i % 8)
	}
	return dst
}

// statistics counts the nulls, and finds the bounds of integers and times, by which queries skip row groups.
func statistics(l leaf, c *entries) format.Statistics {
	present := bytes.Count(c.defs, []byte{l.def})
	s := format.Statistics{NullCount: int64(len(c.defs) - present)}
	if present == 0 || l.typ != format.Int32 && l.typ != format.Int64 {
		return s
	}
	for v := range slices.Chunk(c.data, len(c.data)/present) {
		if s.MinValue == nil || intOf(v) < intOf(s.MinValue) {
			s.MinValue = v
		}
		if s.MaxValue == nil || intOf(v) > intOf(s.MaxValue) {
			s.MaxValue = v
		}
	}
	return s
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
