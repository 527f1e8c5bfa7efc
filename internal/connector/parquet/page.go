package parquet

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"math/bits"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go/encoding/rle"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector"
)

// packBytesMin is how many bytes of values make a page before Finish. Smaller pages compress worse.
const packBytesMin = 32 << 10

// zstdEncoder serves one page for each core at a time, with a small window, so its memory does not grow with the partitions.
var zstdEncoder = sync.OnceValue(func() *zstd.Encoder {
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(512<<10)) // The options are valid.
	return e
})

// page is a compressed part of a column. It has whole rows.
type page struct {
	bytes      []byte // with its header
	plainBytes int    // its size without compression
	entries    int
	stats      format.Statistics
	err        error // Finish returns it.
}

// EncodePending compresses the columns that have enough for a page.
func (r *rows) EncodePending() {
	for i := range r.columns {
		if c := &r.columns[i]; len(c.data) >= packBytesMin {
			r.writer.write(r.leaves[i], c)
		}
	}
}

// MoveFrom implements connector.ChunkedRowBuffer.
func (r *rows) MoveFrom(piece connector.ChunkedRowBuffer) {
	other := piece.(*rows)
	r.prepare()
	for i := range other.columns {
		to, from := &r.columns[i], &other.columns[i]
		if len(from.pages) > 0 {
			r.writer.write(r.leaves[i], to)
			to.pages = append(to.pages, from.pages...)
			from.pages = nil
		}
		to.defs = append(to.defs, from.defs...)
		to.reps = append(to.reps, from.reps...)
		to.data = append(to.data, from.data...)
		to.keptEntries = len(to.defs)
		to.keptBytes = len(to.data)
		from.empty()
	}
	r.count += other.count
	r.size += other.size
	other.count = 0
	other.size = 0
}

// empty drops the entries that are in no page, and keeps their buffers.
func (c *entries) empty() {
	*c = entries{defs: c.defs[:0], reps: c.reps[:0], data: c.data[:0], pages: c.pages}
}

// pageWriter has the buffers of the last page.
type pageWriter struct {
	plain, packed []byte
}

// write moves the entries of a column, if it has any, into a new page.
func (w *pageWriter) write(l leaf, c *entries) {
	if len(c.defs) == 0 {
		return
	}
	w.plain = w.plain[:0]
	levelsErr := cmp.Or(w.addLevels(c.reps, l.rep), w.addLevels(c.defs, l.def))
	if l.typ == format.Boolean {
		w.plain = packBits(w.plain, c.data)
	} else {
		w.plain = append(w.plain, c.data...)
	}
	w.packed = zstdEncoder().EncodeAll(w.plain, slices.Grow(w.packed[:0], 1<<10)) // Without a buffer, zstd allocates the size of its input.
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
	c.pages = append(c.pages, page{
		bytes:      slices.Concat(header, w.packed),
		plainBytes: len(header) + len(w.plain),
		entries:    len(c.defs),
		stats:      stats,
		err:        cmp.Or(levelsErr, err),
	})
	c.empty()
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
		widen(&s, v)
	}
	s.MinValue = bytes.Clone(s.MinValue) // The buffer of the column is used again.
	s.MaxValue = bytes.Clone(s.MaxValue)
	return s
}

// widen makes the bounds include an integer.
func widen(s *format.Statistics, v []byte) {
	if s.MinValue == nil || intOf(v) < intOf(s.MinValue) {
		s.MinValue = v
	}
	if s.MaxValue == nil || intOf(v) > intOf(s.MaxValue) {
		s.MaxValue = v
	}
}
