package pqfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/bits"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/connector/parquet/coltype"
)

// maxPageEntries limits the number of entries (values and nulls) in one page of a column. A limit is needed because a few
// bytes of run-length encoding can claim any number of them.
const maxPageEntries = 64 << 20

// Levels holds Parquet's definition and repetition levels, which say where in the nesting an entry of a column belongs.
// def counts the optional and repeated fields on the entry's path that are present. rep is the depth of the list that
// the entry continues, or 0 if the entry starts a row.
type Levels struct{ Def, Rep uint8 }

// InList returns the levels of the elements of a list or map that has the levels l.
func (l Levels) InList() Levels { return Levels{l.Def + 1, l.Rep + 1} }

// ColumnReader is a cursor over the entries of one leaf column of a Parquet file. Such a file is divided into row groups.
// A row group stores each column as one column chunk, which is a sequence of pages. The reader decodes a page at a time.
//
// Every entry has levels, but only those with the maximum definition level have a value. The others stand for a null or
// an empty list somewhere on the column's path.
type ColumnReader struct {
	Name       string
	Index      int // the column's position among the chunks of a row group
	Typ        format.Type
	Width      int // bytes per value; 0 for variable-length values
	MaxLevels  Levels
	RenderJSON coltype.Renderer // appends a value as JSON
	// KeepsDictionaryRaw makes AppendValue call RenderJSON for each use of a dictionary's value, instead of once for all.
	KeepsDictionaryRaw bool

	chunk            chunkReader
	remainingEntries int64       // in the pages of the chunk after the current one
	Dictionary       ValueBuffer // the chunk's table of distinct values, to which pages may refer by index; rendered as JSON unless KeepsDictionaryRaw

	Defs, Reps  []uint8 // the levels of each entry in the current page
	NextEntry   int     // index into defs and reps
	Values      ValueBuffer
	DictIndexes []uint32 // the page's values as indexes into dictionary; empty if they are in values
	NextValue   int      // index into values or DictIndexes
}

// StartChunk moves the cursor to the start of a column chunk, reusing the buffers. If the chunk is valid but unsupported,
// the error is a RejectionError, whose text is shown to the user after the file's name.
func (c *ColumnReader) StartChunk(file io.ReaderAt, fileSize int64, chunkInfo *ColumnChunk) error {
	m := &chunkInfo.MetaData
	first := FirstPageOffset(m)
	switch {
	case chunkInfo.CryptoMetadata.Value != nil:
		return RejectionError(fmt.Sprintf("has the encrypted column %q: name the others in columns", c.Name))
	case chunkInfo.FilePath != "":
		return RejectionError("has only the metadata of other Parquet files: leave it out of the pattern")
	case m.Type != c.Typ || first < 0 || m.TotalCompressedSize < 0 || m.TotalCompressedSize > fileSize-first:
		return fmt.Errorf("the footer is wrong about the column %q", c.Name)
	}
	c.chunk = chunkReader{file: file, codec: m.Codec, offset: first, unreadBytes: m.TotalCompressedSize,
		buf: c.chunk.buf[:0], decompressed: c.chunk.decompressed}
	c.remainingEntries = m.NumValues
	c.NextEntry = len(c.Defs)
	c.Dictionary.Offsets = c.Dictionary.Offsets[:0]
	return nil
}

// SetReadAhead sets the size of a read from the file, unless a page needs more. It must follow StartChunk.
func (c *ColumnReader) SetReadAhead(bytes int64) { c.chunk.readAheadBytes = bytes }

// ShareReadAhead gives the chunk its share of readAheadBudgetBytes, among chunks that have totalBytes together.
func (c *ColumnReader) ShareReadAhead(totalBytes int64) {
	c.chunk.readAheadBytes = c.chunk.unreadBytes / (1 + totalBytes/readAheadBudgetBytes)
}

// SkipToEnd drops the remaining entries of the chunk without reading them.
func (c *ColumnReader) SkipToEnd() { c.NextEntry, c.remainingEntries = len(c.Defs), 0 }

// CheckEnd returns an error unless the cursor has passed all entries. It is called after the last row of a row group.
func (c *ColumnReader) CheckEnd() error {
	if !c.AtEnd() {
		return fmt.Errorf("the column %q has more values than rows", c.Name)
	}
	return nil
}

// AtEnd reports whether the cursor has passed all entries of its chunk.
func (c *ColumnReader) AtEnd() bool { return c.NextEntry == len(c.Defs) && c.remainingEntries == 0 }

// EnsureEntry makes sure that the cursor is at an entry, reading further pages if necessary.
func (c *ColumnReader) EnsureEntry() error {
	if c.NextEntry < len(c.Defs) {
		return nil
	}
	return c.advancePage()
}

// advancePage reads pages until it finds one that has entries.
func (c *ColumnReader) advancePage() error {
	for c.NextEntry == len(c.Defs) {
		if c.remainingEntries <= 0 {
			return fmt.Errorf("the column %q has too few values", c.Name)
		}
		if err := c.readPage(); err != nil {
			return fmt.Errorf("column %q: %w", c.Name, err)
		}
	}
	return nil
}

// AppendValue consumes the current entry, which must have a value, and appends that value as JSON.
func (c *ColumnReader) AppendValue(dst []byte) []byte {
	i := c.NextValue
	c.NextValue++
	c.NextEntry++
	if len(c.DictIndexes) > 0 && c.KeepsDictionaryRaw {
		return c.RenderJSON(dst, c.Dictionary.ValueAt(int(c.DictIndexes[i])))
	}
	if len(c.DictIndexes) > 0 {
		return append(dst, c.Dictionary.ValueAt(int(c.DictIndexes[i]))...)
	}
	return c.RenderJSON(dst, c.Values.ValueAt(i))
}

func (c *ColumnReader) readPage() error {
	h, data, err := c.chunk.nextPage()
	if err != nil {
		return err
	}
	return c.decodePage(h, data)
}

func (c *ColumnReader) decodePage(h *format.PageHeader, data []byte) (err error) {
	if h.Type == format.DataPageV2 {
		return c.readDataPageV2(&h.DataPageHeaderV2.V, data, int(h.UncompressedPageSize)) // V is the value of an optional Thrift field.
	}
	data, err = c.chunk.decompress(data, int(h.UncompressedPageSize))
	switch {
	case err != nil:
		return err
	case h.Type == format.DictionaryPage:
		return c.readDictionary(data, int(h.DictionaryPageHeader.V.NumValues))
	case h.Type == format.DataPage:
		return c.readDataPageV1(&h.DataPageHeader.V, data)
	}
	return nil
}

// readDictionary decodes a dictionary page with n values, and renders each value as JSON once.
func (c *ColumnReader) readDictionary(data []byte, n int) error {
	if n < 0 || n > maxPageEntries {
		return errCorruptPage
	}
	if err := c.decodeValues(format.Plain, data, n); err != nil {
		return err
	}
	d := &c.Dictionary
	d.Data = d.Data[:0]
	d.Offsets = append(d.Offsets[:0], 0)
	for i := range n {
		if c.KeepsDictionaryRaw {
			d.Data = append(d.Data, c.Values.ValueAt(i)...)
		} else {
			d.Data = c.RenderJSON(d.Data, c.Values.ValueAt(i))
		}
		d.Offsets = append(d.Offsets, uint32(len(d.Data)))
		if len(d.Data) > maxPageBytes {
			return RejectionError(fmt.Sprintf("has a Parquet dictionary above %d MiB: write it with smaller row groups", maxPageBytes>>20))
		}
	}
	return nil
}

// readDataPageV1 decodes a decompressed version 1 data page, in which each sequence of levels starts with its length.
func (c *ColumnReader) readDataPageV1(h *format.DataPageHeader, data []byte) error {
	if c.MaxLevels.Rep > 0 && h.RepetitionLevelEncoding != format.RLE || c.MaxLevels.Def > 0 && h.DefinitionLevelEncoding != format.RLE {
		return unsupportedEncodingError(format.BitPacked)
	}
	var reps, defs []byte
	if c.MaxLevels.Rep > 0 {
		reps, data = cutLengthPrefixed(data)
	}
	if c.MaxLevels.Def > 0 {
		defs, data = cutLengthPrefixed(data)
	}
	return c.readEntries(int(h.NumValues), reps, defs, h.Encoding, data)
}

// readDataPageV2 decodes a version 2 data page, in which only the values are compressed. size is the page's
// uncompressed size.
func (c *ColumnReader) readDataPageV2(h *format.DataPageHeaderV2, page []byte, size int) (err error) {
	repBytes, defBytes := int(h.RepetitionLevelsByteLength), int(h.DefinitionLevelsByteLength)
	if repBytes < 0 || defBytes < 0 || defBytes > len(page)-repBytes {
		return errCorruptPage
	}
	data := page[repBytes+defBytes:]
	if !h.IsCompressed.Valid || h.IsCompressed.V { // The field is optional, and the values are compressed if it is absent.
		if data, err = c.chunk.decompress(data, size-repBytes-defBytes); err != nil {
			return err
		}
	}
	return c.readEntries(int(h.NumValues), page[:repBytes], page[repBytes:repBytes+defBytes], h.Encoding, data)
}

// readEntries decodes the levels and the values of a page with n entries, and moves the cursor to the first of them.
func (c *ColumnReader) readEntries(n int, reps, defs []byte, encoding format.Encoding, data []byte) (err error) {
	if n < 0 || int64(n) > min(c.remainingEntries, maxPageEntries) {
		return errCorruptPage
	}
	var repErr, defErr error
	c.Reps, repErr = decodeRLE(c.Reps, reps, bits.Len8(c.MaxLevels.Rep), n)
	c.Defs, defErr = decodeRLE(c.Defs, defs, bits.Len8(c.MaxLevels.Def), n)
	c.remainingEntries -= int64(n)
	c.NextEntry = 0
	c.NextValue = 0
	c.DictIndexes = c.DictIndexes[:0]
	present := bytes.Count(c.Defs, []byte{c.MaxLevels.Def}) // the entries that have a value
	switch {
	case repErr != nil || defErr != nil || present == 0:
		return cmp.Or(repErr, defErr)
		//lint:ignore SA1019 format.PlainDictionary is deprecated, but Parquet writers still mark dictionary-encoded data pages with it.
	case encoding != format.RLEDictionary && encoding != format.PlainDictionary:
		return c.decodeValues(encoding, data, present)
	case len(data) == 0:
		return errCorruptPage
	}
	c.DictIndexes, err = decodeRLE(c.DictIndexes, data[1:], int(data[0]), present) // The first byte is the bit width of the indexes.
	for _, i := range c.DictIndexes {
		if i >= uint32(c.Dictionary.Count()) {
			return errors.New("a value is not in the dictionary")
		}
	}
	return err
}

// SkipRows moves the cursor from the start of a row to that of the nth row after it, which the chunk must have.
func (c *ColumnReader) SkipRows(n int64) error {
	for {
		// Outside lists, each entry is a row, so a page need not be decoded to count its rows.
		for c.MaxLevels.Rep == 0 && c.NextEntry == len(c.Defs) && c.remainingEntries > 0 {
			h, data, err := c.chunk.nextPage()
			if err != nil {
				return err
			}
			entries := entriesOf(h)
			if entries > 0 && entries <= n {
				n, c.remainingEntries = n-entries, c.remainingEntries-entries
			} else if err := c.decodePage(h, data); err != nil {
				return err
			}
		}
		if err := c.EnsureEntry(); err != nil {
			return err
		}
		for ; c.NextEntry < len(c.Defs); c.NextEntry++ {
			if c.Reps[c.NextEntry] == 0 {
				if n--; n < 0 {
					return nil
				}
			}
			if c.Defs[c.NextEntry] == c.MaxLevels.Def {
				c.NextValue++
			}
		}
	}
}
