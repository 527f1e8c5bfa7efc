package parquet

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/bits"
	"slices"

	"github.com/parquet-go/parquet-go/encoding/rle"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

// This file encodes the pages of a Parquet file. The file's rows are collected in a rowBuffer, column by column. Each entry
// of a column is a value or a null. It has a definition level (defs) and a repetition level (reps), with which Parquet
// encodes nulls and list nesting. Entries are called pending until they are compressed into a page. Finally,
// rowBuffer.Finish compresses the remaining ones and writes the file.
//
// minEarlyPageBytes is how many bytes of values a column needs before EncodePending turns them into a page, ahead of
// Finish. Smaller pages compress worse.
const minEarlyPageBytes = 32 << 10

const (
	// bufferPageBytes is the size at which a page with bytes or arrays ends. A few rows could otherwise exceed what readers accept.
	bufferPageBytes = 1 << 20
	// maxPendingBytes is the size at which any page ends, even within a row.
	maxPendingBytes = 16 << 20
	// Such a page is compressed only if a probe of compressionProbeBytes shrinks by at least 1/minSavingDivisor. Images and
	// embeddings save less, and compressing them would take most of the sink's time.
	compressionProbeBytes = 8 << 10
	minSavingDivisor      = 8
)

// encodedPage is a compressed data page of one column of a Parquet file that is being written. A large row spans several.
type encodedPage struct {
	header, data     []byte
	uncompressedSize int // in bytes, including the page header
	numEntries       int
	stats            format.Statistics
	err              error // an encoding error, which Finish reports
}

// EncodePending compresses the pending entries of each column that has enough for a page. Goroutines that fill separate
// rowBuffers call it to do that work in parallel, which leaves less for Finish.
func (b *rowBuffer) EncodePending() {
	for i := range b.columns {
		if c := &b.columns[i]; len(c.data) >= minEarlyPageBytes {
			b.writer.flushPage(b.leafColumns[i], c)
		}
	}
}

// MoveFrom implements connector.ChunkedRowBuffer. chunk is another rowBuffer, which was filled in parallel. MoveFrom
// appends its rows to b, and empties it. If a column of chunk has pages, b first turns its own pending entries into a
// page, which keeps the rows in order.
func (b *rowBuffer) MoveFrom(chunk connector.ChunkedRowBuffer) {
	other := chunk.(*rowBuffer)
	b.initColumns()
	for i := range other.columns {
		dst, src := &b.columns[i], &other.columns[i]
		if len(src.pages) > 0 {
			b.writer.flushPage(b.leafColumns[i], dst)
			dst.pages = append(dst.pages, src.pages...)
			src.pages = nil
		}
		dst.hasBuffers = dst.hasBuffers || src.hasBuffers
		dst.defs = append(dst.defs, src.defs...)
		dst.reps = append(dst.reps, src.reps...)
		dst.data = append(dst.data, src.data...)
		// completeEntries and completeBytes mark the end of the last complete row. If adding a row fails halfway, the column is
		// truncated to them. The moved entries all belong to complete rows.
		dst.completeEntries = len(dst.defs)
		dst.completeBytes = len(dst.data)
		src.resetPending()
	}
	for _, list := range other.unevenLists {
		b.markUneven(list)
	}
	b.completeUneven, other.unevenLists, other.completeUneven = len(b.unevenLists), nil, 0
	b.numRows += other.numRows
	b.size += other.size
	other.numRows = 0
	other.size = 0
}

// resetPending drops the entries that are not in a page yet, and keeps their memory for reuse.
func (c *columnBuffer) resetPending() {
	*c = columnBuffer{defs: c.defs[:0], reps: c.reps[:0], data: c.data[:0], hasBuffers: c.hasBuffers, pages: c.pages, beforeRow: c.beforeRow}
}

// endPageInRow turns the pending entries of a column into a page, although the row that is being added may still be rolled back.
func (b *rowBuffer) endPageInRow(column int) {
	c := &b.columns[column]
	b.pagedBytes += c.incompleteBytes()
	if c.beforeRow == nil {
		before := *c
		before.dropIncomplete()
		before.defs, before.reps, before.data = slices.Clone(before.defs), slices.Clone(before.reps), slices.Clone(before.data)
		c.beforeRow = &before
	}
	b.writer.flushPage(b.leafColumns[column], c)
}

// pageWriter encodes pages, and reuses its scratch buffers from one page to the next.
type pageWriter struct {
	uncompressed, compressed []byte
}

// flushPage encodes the pending entries of a column, if it has any, as a new page. leaf describes the column, which is a
// leaf of the Parquet schema: its type (typ), and its maximum definition and repetition levels (def and rep).
func (w *pageWriter) flushPage(leaf leafColumn, c *columnBuffer) {
	if len(c.defs) == 0 {
		return
	}
	w.uncompressed = w.uncompressed[:0]
	levelsErr := w.appendLevels(c.reps, leaf.Rep)
	if levelsErr == nil {
		levelsErr = w.appendLevels(c.defs, leaf.Def)
	}
	data, size := w.compressPage(leaf, c)
	stats := pageStatistics(leaf, c)
	header, err := thrift.Marshal(new(thrift.CompactProtocol), &format.PageHeader{
		Type:                 format.DataPage,
		UncompressedPageSize: int32(size),
		CompressedPageSize:   int32(len(data)),
		CRC:                  int32(crc32.ChecksumIEEE(data)),
		DataPageHeader: thrift.New(format.DataPageHeader{
			NumValues: int32(len(c.defs)), DefinitionLevelEncoding: format.RLE, RepetitionLevelEncoding: format.RLE, Statistics: stats,
		}),
	})
	c.pages = append(c.pages, encodedPage{
		header:           header,
		data:             data,
		uncompressedSize: len(header) + size,
		numEntries:       len(c.defs),
		stats:            stats,
		err:              cmp.Or(levelsErr, err),
	})
	c.resetPending()
}

// compressPage returns the data of a page with the levels in w.uncompressed and the pending values of c, and its size before compression.
func (w *pageWriter) compressPage(leaf leafColumn, c *columnBuffer) (data []byte, size int) {
	switch {
	case leaf.typ == format.Boolean:
		w.uncompressed = pqfile.PackBits(w.uncompressed, c.data)
	case c.hasBuffers && !w.isWorthCompressing(c.data):
		return pqfile.StoredZstdFrame(w.uncompressed, c.data), len(w.uncompressed) + len(c.data)
	default:
		w.uncompressed = append(w.uncompressed, c.data...)
	}
	return bytes.Clone(w.compress(w.uncompressed)), len(w.uncompressed)
}

func (w *pageWriter) isWorthCompressing(data []byte) bool {
	if len(data) < 2*compressionProbeBytes {
		return true
	}
	probe := data[len(data)/2:][:compressionProbeBytes]
	return len(w.compress(probe)) <= len(probe)-len(probe)/minSavingDivisor
}

// compress returns a zstd frame that is valid until the next call.
func (w *pageWriter) compress(data []byte) []byte {
	w.compressed = pqfile.ZstdEncoder().EncodeAll(data, slices.Grow(w.compressed[:0], 1<<10)) // Without a buffer, zstd allocates the size of its input.
	return w.compressed
}

// appendLevels appends definition or repetition levels in the RLE encoding. Parquet omits them if maxLevel is 0.
func (w *pageWriter) appendLevels(levels []uint8, maxLevel uint8) error {
	if maxLevel == 0 {
		return nil
	}
	runs, err := (&rle.Encoding{BitWidth: bits.Len8(maxLevel)}).EncodeLevels(nil, levels)
	w.uncompressed = coltype.AppendLengthPrefixed(w.uncompressed, runs)
	return err
}

// pageStatistics counts the nulls among a column's pending entries. For integers and times it also finds the minimum
// and the maximum, which let queries skip row groups.
func pageStatistics(leaf leafColumn, c *columnBuffer) format.Statistics {
	present := bytes.Count(c.defs, []byte{leaf.Def}) // Only entries at the maximum definition level have a value.
	s := format.Statistics{NullCount: int64(len(c.defs) - present)}
	if present == 0 || !leaf.hasBounds {
		return s
	}
	width, lowest, highest := len(c.data)/present, int64(math.MaxInt64), int64(math.MinInt64)
	for rest := c.data; len(rest) > 0; rest = rest[width:] {
		n := coltype.DecodeInt(rest[:width])
		lowest, highest = min(lowest, n), max(highest, n)
	}
	s.MinValue = binary.LittleEndian.AppendUint64(nil, uint64(lowest))[:width]
	s.MaxValue = binary.LittleEndian.AppendUint64(nil, uint64(highest))[:width]
	return s
}

// extendBounds widens the minimum and maximum in s to include the little-endian integer v.
func extendBounds(s *format.Statistics, v []byte) {
	if s.MinValue == nil || coltype.DecodeInt(v) < coltype.DecodeInt(s.MinValue) {
		s.MinValue = v
	}
	if s.MaxValue == nil || coltype.DecodeInt(v) > coltype.DecodeInt(s.MaxValue) {
		s.MaxValue = v
	}
}
