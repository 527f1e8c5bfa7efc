package parquet

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/bits"

	"github.com/parquet-go/parquet-go/format"
)

// pageValuesMax limits the entries of a page, since a few bytes can claim any number of equal ones.
const pageValuesMax = 64 << 20

// levels say where in the nesting an entry of a column is. def counts the optional and repeated fields on its path that are present.
// rep is the depth of the list that the entry continues, or 0 if it begins a row.
type levels struct{ def, rep uint8 }

// column is a cursor in the entries of a leaf of the schema. Only the entries with the highest def have a value.
type column struct {
	name   string
	index  int // among the chunks of a row group
	typ    format.Type
	width  int // bytes of a value; 0: they differ
	max    levels
	render renderer

	chunk      chunk
	left       int64  // entries in the later pages of the chunk
	dictionary values // as JSON

	defs, reps []uint8 // of each entry in the page
	at         int     // the next entry
	values     values
	indexes    []uint32 // of the page's values in the dictionary; empty: they are in values
	value      int      // the next value
}

// begin moves to a chunk, and keeps the buffers.
func (c *column) begin(in Input, from *columnChunk) error {
	m := &from.MetaData
	first := firstPage(m)
	switch {
	case from.CryptoMetadata.Value != nil:
		return refusal(fmt.Sprintf("has the encrypted column %q: name the others in columns", c.name))
	case from.FilePath != "":
		return refusal("has only the metadata of other Parquet files: leave it out of the pattern")
	case m.Type != c.typ || first < 0 || m.TotalCompressedSize < 0 || m.TotalCompressedSize > in.Size-first:
		return fmt.Errorf("the footer is wrong about the column %q", c.name)
	}
	c.chunk = chunk{file: in.File, codec: m.Codec, offset: first, unread: m.TotalCompressedSize, buf: c.chunk.buf[:0], plain: c.chunk.plain}
	c.left = m.NumValues
	c.at = len(c.defs)
	c.dictionary.offsets = c.dictionary.offsets[:0]
	return nil
}

func (c *column) ended() bool { return c.at == len(c.defs) && c.left == 0 }

// ready makes sure that the cursor is at an entry.
func (c *column) ready() error {
	if c.at < len(c.defs) {
		return nil
	}
	return c.turn()
}

func (c *column) turn() error {
	for c.at == len(c.defs) {
		if c.left <= 0 {
			return fmt.Errorf("the column %q has too few values", c.name)
		}
		if err := c.readPage(); err != nil {
			return fmt.Errorf("column %q: %w", c.name, err)
		}
	}
	return nil
}

// appendValue takes an entry that has a value.
func (c *column) appendValue(dst []byte) []byte {
	i := c.value
	c.value++
	c.at++
	if len(c.indexes) > 0 {
		return append(dst, c.dictionary.at(int(c.indexes[i]))...)
	}
	return c.render(dst, c.values.at(i))
}

func (c *column) readPage() error {
	h, data, err := c.chunk.page()
	if err != nil {
		return err
	}
	if h.Type == format.DataPageV2 {
		return c.readV2(&h.DataPageHeaderV2.V, data, int(h.UncompressedPageSize))
	}
	data, err = c.chunk.decompress(data, int(h.UncompressedPageSize))
	switch {
	case err != nil:
		return err
	case h.Type == format.DictionaryPage:
		return c.readDictionary(data, int(h.DictionaryPageHeader.V.NumValues))
	case h.Type == format.DataPage:
		return c.readV1(&h.DataPageHeader.V, data)
	}
	return nil
}

func (c *column) readDictionary(data []byte, n int) error {
	if n < 0 || n > pageValuesMax {
		return errPage
	}
	if err := c.decode(format.Plain, data, n); err != nil {
		return err
	}
	d := &c.dictionary
	d.data = d.data[:0]
	d.offsets = append(d.offsets[:0], 0)
	for i := range n {
		d.data = c.render(d.data, c.values.at(i))
		d.offsets = append(d.offsets, uint32(len(d.data)))
		if len(d.data) > pageBytesMax {
			return refusal(fmt.Sprintf("has a Parquet dictionary above %d MiB: write it with smaller row groups", pageBytesMax>>20))
		}
	}
	return nil
}

// readV1 reads a page in which the levels begin with their lengths.
func (c *column) readV1(h *format.DataPageHeader, data []byte) error {
	if c.max.rep > 0 && h.RepetitionLevelEncoding != format.RLE || c.max.def > 0 && h.DefinitionLevelEncoding != format.RLE {
		return unknownEncoding(format.BitPacked)
	}
	var reps, defs []byte
	if c.max.rep > 0 {
		reps, data = cutSized(data)
	}
	if c.max.def > 0 {
		defs, data = cutSized(data)
	}
	return c.readEntries(int(h.NumValues), reps, defs, h.Encoding, data)
}

// readV2 reads a page in which only the values are compressed.
func (c *column) readV2(h *format.DataPageHeaderV2, page []byte, size int) (err error) {
	reps, defs := int(h.RepetitionLevelsByteLength), int(h.DefinitionLevelsByteLength)
	if reps < 0 || defs < 0 || defs > len(page)-reps {
		return errPage
	}
	data := page[reps+defs:]
	if !h.IsCompressed.Valid || h.IsCompressed.V {
		if data, err = c.chunk.decompress(data, size-reps-defs); err != nil {
			return err
		}
	}
	return c.readEntries(int(h.NumValues), page[:reps], page[reps:reps+defs], h.Encoding, data)
}

func (c *column) readEntries(n int, reps, defs []byte, encoding format.Encoding, data []byte) (err error) {
	if n < 0 || int64(n) > min(c.left, pageValuesMax) {
		return errPage
	}
	var repErr, defErr error
	c.reps, repErr = decodeRuns(c.reps, reps, bits.Len8(c.max.rep), n)
	c.defs, defErr = decodeRuns(c.defs, defs, bits.Len8(c.max.def), n)
	c.left -= int64(n)
	c.at = 0
	c.value = 0
	c.indexes = c.indexes[:0]
	present := bytes.Count(c.defs, []byte{c.max.def})
	switch {
	case repErr != nil || defErr != nil || present == 0:
		return cmp.Or(repErr, defErr)
		//lint:ignore SA1019 Writers still use this name for a dictionary.
	case encoding != format.RLEDictionary && encoding != format.PlainDictionary:
		return c.decode(encoding, data, present)
	case len(data) == 0:
		return errPage
	}
	c.indexes, err = decodeRuns(c.indexes, data[1:], int(data[0]), present)
	for _, i := range c.indexes {
		if i >= uint32(c.dictionary.count()) {
			return errors.New("a value is not in the dictionary")
		}
	}
	return err
}
