package pqslice

// This file encodes a column chunk from the entries of other chunks, without JSON. Values that arrive as indexes into a
// dictionary stay so, and only those in use are kept. The bytes must depend on nothing but the entries, because they are
// part of a slice's ID. The encoders of parquet-go differ between processors, so this file has its own.

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"math/bits"
	"slices"

	"github.com/golang/snappy"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

const (
	// targetPageBytes is the size, before compression, at which a page ends with the current row.
	targetPageBytes = 512 << 10
	// maxDictionaryBytes is the size at which further values are stored as they are. pyarrow has the same limit.
	maxDictionaryBytes = 1 << 20
)

var (
	errChunkTooLarge     = errors.New("a column is too large")
	errTooManyCategories = errors.New("a column has more categories than its indexes can address")
)

// A chunkBuilder collects the entries of one leaf.
type chunkBuilder struct {
	leaf     tableLeaf
	maxBytes int64 // limits the size before compression

	// The entries that are not in a page yet. Their values are either in indexes or in plain.
	defs, reps []uint8
	indexes    []uint32
	plain      []byte // in the PLAIN encoding, but with one byte for each boolean

	isPlain    bool               // no further value goes into the dictionary
	dictionary pqfile.ValueBuffer // always has offsets
	// indexByValue finds a value in the dictionary. It is nil while all values have come from one dictionary, and are distinct.
	indexByValue map[string]uint32
	source       *chunkCursor // the cursor from which the last indexes have come
	// newIndexes has, for each value in the dictionary of source, one more than its index in this dictionary, or 0 if it has
	// not been needed yet. It stays empty if sharesSource is set.
	newIndexes   []uint32
	sharesSource bool

	pages            []byte // the finished data pages
	metadata         tableChunkMetadata
	minimum, maximum int64 // of signed integers; in the wrong order while there are none
	scratch          struct{ uncompressed, compressed []byte }
	value            []byte // the last converted value
	file             []byte // the result of finish
}

func newChunkBuilder(leaf tableLeaf, maxBytes int64) *chunkBuilder {
	return &chunkBuilder{leaf: leaf, maxBytes: maxBytes, isPlain: leaf.element.Type.V == format.Boolean,
		dictionary: pqfile.ValueBuffer{Offsets: []uint32{0}}, minimum: math.MaxInt64, maximum: math.MinInt64,
		metadata: tableChunkMetadata{Type: leaf.element.Type.V, Path: leaf.path, Codec: format.Zstd,
			Encodings: []format.Encoding{format.Plain, format.RLE}, Statistics: chunkStatistics{NullCount: thrift.New[int64](0)}}}
}

// reuseMemoryOf takes the buffers of a builder whose chunk is no longer needed.
func (b *chunkBuilder) reuseMemoryOf(old *chunkBuilder) {
	b.defs, b.reps, b.indexes, b.plain, b.newIndexes = old.defs[:0], old.reps[:0], old.indexes[:0], old.plain[:0], old.newIndexes[:0]
	b.dictionary.Data, b.dictionary.Offsets = old.dictionary.Data[:0], old.dictionary.Offsets[:1]
	b.pages, b.scratch = old.pages[:0], old.scratch
}

// isCategorical reports whether readers take the dictionary for the list of a column's categories, in their order.
func (b *chunkBuilder) isCategorical() bool { return b.leaf.arrow.dictionary.indexBits > 0 }

// addNullRows adds rows in which the top-level field is null. b may be nil.
func (b *chunkBuilder) addNullRows(rows int) {
	if b != nil {
		b.defs = append(b.defs, make([]uint8, rows)...)
		b.reps = append(b.reps, make([]uint8, rows)...)
	}
}

// addEntries adds the next entries of a cursor's current page, of which the given number have a value.
func (b *chunkBuilder) addEntries(c *chunkCursor, defs, reps []uint8, values int) error {
	if slices.Max(defs) > c.maxLevels.Def || slices.Max(reps) > c.maxLevels.Rep {
		return pqfile.ErrInconsistentLevels
	}
	if !c.hasValues && c.field.hasNoValues && values > 0 {
		return errors.New("a column has values, although its statistics count only nulls")
	}
	if c.keepsLevels(b.leaf) {
		b.defs, b.reps = append(b.defs, defs...), append(b.reps, reps...)
	} else {
		for i, def := range defs {
			if reps[i] <= c.maxRep {
				b.defs, b.reps = append(b.defs, c.newDefs[min(int(def), len(c.newDefs)-1)]), append(b.reps, reps[i])
			}
		}
	}
	r := &c.reader
	if c.hasValues && !b.isPlain && b.source != c && r.Dictionary.Count() > 0 {
		if err := b.switchSource(c); err != nil {
			return err
		}
	}
	switch {
	case !c.hasValues || values == 0:
		return nil
	case len(r.DictIndexes) > 0 && !b.isPlain:
		return b.addIndexes(r.DictIndexes[r.NextValue:][:values])
	}
	b.switchToPlain()
	if width := r.Values.Width; len(r.DictIndexes) == 0 && c.convert == nil && width > 0 {
		b.plain = append(b.plain, r.Values.Data[r.NextValue*width:][:values*width]...)
		return nil
	}
	for i := r.NextValue; i < r.NextValue+values; i++ {
		var value []byte
		if len(r.DictIndexes) > 0 {
			value = r.Dictionary.ValueAt(int(r.DictIndexes[i]))
		} else {
			value = r.Values.ValueAt(i)
		}
		value, err := b.converted(c, value)
		if err != nil {
			return err
		}
		if b.plain = b.appendPlain(b.plain, value); int64(len(b.plain)) > b.maxBytes {
			return errChunkTooLarge
		}
	}
	return nil
}

// shareSource prepares the builder to be one of many that divide the rows of a cursor. Its cost then does not grow with
// the cursor's dictionary.
func (b *chunkBuilder) shareSource() { b.sharesSource, b.indexByValue = true, make(map[string]uint32) }

// switchSource prepares for indexes into the dictionary of c.
func (b *chunkBuilder) switchSource(c *chunkCursor) error {
	isFirst, size := b.source == nil, c.reader.Dictionary.Count()
	if !isFirst && b.indexByValue == nil {
		b.indexByValue = make(map[string]uint32, b.dictionary.Count())
		for i := range b.dictionary.Count() {
			b.indexByValue[string(b.dictionary.ValueAt(i))] = uint32(i)
		}
	}
	if b.source = c; !b.sharesSource {
		b.newIndexes = append(b.newIndexes[:0], make([]uint32, size)...)
	}
	if !b.isCategorical() {
		return nil
	}
	for i := range size {
		if _, err := b.addToDictionary(uint32(i)); err != nil {
			return err
		}
	}
	d := b.leaf.arrow.dictionary
	if !isFirst && d.indexBits < 32 && bits.Len(uint(b.dictionary.Count())) > int(d.indexBits)-int(flatBool(d.isSigned)) {
		return errTooManyCategories
	}
	return nil
}

func (b *chunkBuilder) addIndexes(indexes []uint32) error {
	b.indexes = slices.Grow(b.indexes, len(indexes))
	for _, i := range indexes {
		if int(i) < len(b.newIndexes) && b.newIndexes[i] > 0 {
			b.indexes = append(b.indexes, b.newIndexes[i]-1)
			continue
		}
		index, err := b.addToDictionary(i)
		if err != nil {
			return err
		}
		b.indexes = append(b.indexes, index)
	}
	return nil
}

// addToDictionary returns the new index of a value in the dictionary of b.source.
func (b *chunkBuilder) addToDictionary(i uint32) (uint32, error) {
	value, err := b.converted(b.source, b.source.reader.Dictionary.ValueAt(int(i)))
	if err != nil {
		return 0, err
	}
	index, isKnown := b.indexByValue[string(value)]
	if d := &b.dictionary; !isKnown {
		index = uint32(d.Count())
		d.Data = append(d.Data, value...)
		d.Offsets = append(d.Offsets, uint32(len(d.Data)))
		if b.indexByValue != nil {
			b.indexByValue[string(value)] = index
		}
	}
	if int(i) < len(b.newIndexes) {
		b.newIndexes[i] = index + 1
	}
	return index, nil
}

// converted returns a value of c in the type of the leaf. The result is valid until the next call.
func (b *chunkBuilder) converted(c *chunkCursor, value []byte) (_ []byte, err error) {
	if c.convert == nil {
		return value, nil
	}
	var isExact bool
	if b.value, isExact = c.convert(b.value[:0], value); isExact {
		return b.value, nil
	}
	element := c.field.element.decoded()
	render, _ := coltype.RendererOf(&element)
	return nil, &typeConflict{column: c.reader.Name, before: c.field.typeName(), after: b.leaf.typeName(),
		reason: ", which cannot hold " + string(render(nil, value)) + " exactly"}
}

func (b *chunkBuilder) appendPlain(dst, value []byte) []byte {
	if b.metadata.Type == format.ByteArray {
		return coltype.AppendLengthPrefixed(dst, value)
	}
	return append(dst, value...)
}

// switchToPlain ends the use of the dictionary. A page has one encoding, so the pending indexes become values.
func (b *chunkBuilder) switchToPlain() {
	b.isPlain = true
	for _, i := range b.indexes {
		b.plain = b.appendPlain(b.plain, b.dictionary.ValueAt(int(i)))
	}
	b.indexes = b.indexes[:0]
}

// endRow tells the builder that its last entry has completed a row, so that a page may end.
func (b *chunkBuilder) endRow() error {
	isDictionaryFull := !b.isPlain && len(b.dictionary.Data) > maxDictionaryBytes && !b.isCategorical()
	if isDictionaryFull || len(b.plain)+2*len(b.indexes)+len(b.defs)/8 >= targetPageBytes {
		b.flushPage()
		b.isPlain = b.isPlain || isDictionaryFull
	}
	if b.metadata.TotalUncompressedSize+int64(len(b.plain)+len(b.dictionary.Data)) > b.maxBytes {
		return errChunkTooLarge
	}
	return nil
}

// flushPage encodes the pending entries.
func (b *chunkBuilder) flushPage() {
	if len(b.defs) == 0 {
		return
	}
	page := pqfile.AppendLevelRuns(b.scratch.uncompressed[:0], b.reps, b.leaf.maxLevels.Rep)
	page = pqfile.AppendLevelRuns(page, b.defs, b.leaf.maxLevels.Def)
	header := format.DataPageHeader{NumValues: int32(len(b.defs)), DefinitionLevelEncoding: format.RLE, RepetitionLevelEncoding: format.RLE}
	header.Statistics.NullCount = int64(len(b.defs) - bytes.Count(b.defs, []byte{b.leaf.maxLevels.Def}))
	switch {
	case len(b.indexes) > 0:
		bitWidth := max(bits.Len(uint(b.dictionary.Count()-1)), 1)
		header.Encoding = format.RLEDictionary
		page = pqfile.AppendRuns(append(page, byte(bitWidth)), b.indexes, bitWidth)
	case b.metadata.Type == format.Boolean:
		page = pqfile.PackBits(page, b.plain)
	default:
		page = append(page, b.plain...)
		b.extendBounds(b.plain)
	}
	b.pages = b.appendPage(b.pages, format.PageHeader{Type: format.DataPage, DataPageHeader: thrift.New(header)}, page)
	b.metadata.NumValues += int64(len(b.defs))
	b.metadata.Statistics.NullCount.V += header.Statistics.NullCount
	b.scratch.uncompressed, b.defs, b.reps, b.indexes, b.plain = page, b.defs[:0], b.reps[:0], b.indexes[:0], b.plain[:0]
}

// extendBounds updates the minimum and the maximum, if the leaf's values sort as signed integers.
func (b *chunkBuilder) extendBounds(values []byte) {
	t := b.leaf.valueType
	isSigned := t.kind != coltype.KindUInteger && t.kind != coltype.KindUBigint && t.annotation == ""
	if len(values) == 0 || !isSigned || b.metadata.Type != format.Int32 && b.metadata.Type != format.Int64 {
		return
	}
	for width := b.leaf.valueBytes(); len(values) > 0; values = values[width:] {
		n := coltype.DecodeInt(values[:width])
		b.minimum, b.maximum = min(b.minimum, n), max(b.maximum, n)
	}
}

// appendPage compresses a page, and appends it with its completed header.
func (b *chunkBuilder) appendPage(dst []byte, h format.PageHeader, page []byte) []byte {
	compressed := page
	switch b.metadata.Codec {
	case format.Zstd:
		b.scratch.compressed = pqfile.ZstdEncoder().EncodeAll(page, slices.Grow(b.scratch.compressed[:0], 1<<10))
		compressed = b.scratch.compressed
	case format.Snappy: // Unlike that of klauspost/compress, this encoder writes the same bytes on every processor.
		b.scratch.compressed = snappy.Encode(b.scratch.compressed[:cap(b.scratch.compressed)], page)
		compressed = b.scratch.compressed
	}
	h.UncompressedPageSize, h.CompressedPageSize, h.CRC = int32(len(page)), int32(len(compressed)), int32(crc32.ChecksumIEEE(compressed))
	header, _ := thrift.Marshal(new(thrift.CompactProtocol), &h) // A header has only numbers.
	b.metadata.TotalUncompressedSize += int64(len(header) + len(page))
	return append(append(dst, header...), compressed...)
}

// finish returns the chunk, in a file that holds nothing else but the magic number.
func (b *chunkBuilder) finish() storedChunk {
	b.flushPage()
	m, data := &b.metadata, append(b.file[:0], pqfile.Magic...)
	if d := &b.dictionary; d.Count() > 0 {
		page := b.scratch.uncompressed[:0]
		for i := range d.Count() {
			page = b.appendPlain(page, d.ValueAt(i))
		}
		b.scratch.uncompressed = page
		b.extendBounds(page)
		header := format.DictionaryPageHeader{NumValues: int32(d.Count())}
		m.DictionaryPageOffset, m.Encodings = int64(len(data)), append(m.Encodings, format.RLEDictionary)
		data = b.appendPage(data, format.PageHeader{Type: format.DictionaryPage, DictionaryPageHeader: thrift.New(header)}, page)
	}
	m.DataPageOffset = int64(len(data))
	data = append(data, b.pages...)
	b.file = data
	m.TotalCompressedSize = int64(len(data) - len(pqfile.Magic))
	if b.minimum <= b.maximum {
		encode := func(n int64) thrift.Null[string] {
			return thrift.New(string(binary.LittleEndian.AppendUint64(nil, uint64(n))[:b.leaf.valueBytes()]))
		}
		m.Statistics.MinValue, m.Statistics.MaxValue = encode(b.minimum), encode(b.maximum)
	}
	return storedChunk{tableChunk{MetaData: *m}, pqfile.SectionOf(data)}
}
