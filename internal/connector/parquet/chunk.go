package parquet

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go/format"
	"github.com/pierrec/lz4/v4"
)

const (
	// pageBytesMax limits a page, compressed or not, and a row. Most writers end a page at 1 MiB.
	pageBytesMax = 256 << 20
	// A page's header has a few dozen bytes, unless its statistics quote long values.
	headerBytesMin = 1 << 10
	headerBytesMax = 16 << 20
)

var errPage = errors.New("a page does not fit its header")

// chunk reads the pages that one column has in a row group.
type chunk struct {
	file   io.ReaderAt
	codec  format.CompressionCodec
	offset int64 // of the unread bytes
	unread int64
	ahead  int64  // bytes of a read, unless a page needs more
	buf    []byte // It is read, and taken up to at.
	at     int
	plain  []byte // the last page, decompressed
}

// firstPage returns the offset of a chunk.
func firstPage(m *chunkMetadata) int64 {
	if m.DictionaryPageOffset > 0 && (m.DictionaryPageOffset < m.DataPageOffset || m.DataPageOffset == 0) {
		return m.DictionaryPageOffset
	}
	return m.DataPageOffset
}

// peek returns at least n bytes, or all that are left.
func (c *chunk) peek(n int) ([]byte, error) {
	has := len(c.buf) - c.at
	if has >= n || c.unread == 0 {
		return c.buf[c.at:], nil
	}
	more := int(min(c.unread, max(int64(n-has), c.ahead)))
	c.buf = append(c.buf[:0], c.buf[c.at:]...)
	c.buf = slices.Grow(c.buf, more)[:has+more]
	c.at = 0
	err := readAt(c.file, c.buf[has:], c.offset)
	c.offset += int64(more)
	c.unread -= int64(more)
	return c.buf, err
}

func (c *chunk) header() (*format.PageHeader, error) {
	for size := headerBytesMin; size <= headerBytesMax; size *= 4 {
		data, err := c.peek(size)
		if err != nil {
			return nil, err
		}
		h := new(format.PageHeader)
		if n, err := unmarshal(data[:min(size, len(data))], h); err == nil {
			c.at += n
			return h, nil
		}
	}
	return nil, errors.New("the header of a page cannot be decoded")
}

// page returns the next page as it is stored. It is valid until the next call.
func (c *chunk) page() (*format.PageHeader, []byte, error) {
	h, err := c.header()
	if err != nil {
		return nil, nil, err
	}
	if max(h.CompressedPageSize, h.UncompressedPageSize) > pageBytesMax {
		return nil, nil, refusal(fmt.Sprintf("has a Parquet page above %d MiB: write it with smaller row groups", pageBytesMax>>20))
	}
	size := int(h.CompressedPageSize)
	data, err := c.peek(size)
	switch {
	case err != nil:
		return nil, nil, err
	case size < 0 || size > len(data):
		return nil, nil, errPage
	case h.CRC != 0 && uint32(h.CRC) != crc32.ChecksumIEEE(data[:size]):
		return nil, nil, errors.New("a page has a wrong checksum")
	}
	c.at += size
	return h, data[:size], nil
}

var zstdDecoder = sync.OnceValue(func() *zstd.Decoder {
	d, _ := zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderConcurrency(0)) // The options are valid.
	return d
})

// decompress returns exactly size bytes, and allocates no more. They are valid until the next call.
func (c *chunk) decompress(data []byte, size int) (_ []byte, err error) {
	if c.codec == format.Uncompressed || len(data) == 0 {
		return data, nil
	}
	if size < 0 {
		return nil, errPage
	}
	c.plain = slices.Grow(c.plain[:0], size+1)[:size]
	n := 0
	switch c.codec {
	case format.Zstd:
		c.plain, err = zstdDecoder().DecodeAll(data, c.plain[:0])
		n = len(c.plain)
	case format.Snappy:
		if n, err = snappy.DecodedLen(data); err == nil && n == size {
			_, err = snappy.Decode(c.plain, data)
		}
	case format.Lz4Raw:
		n, err = lz4.UncompressBlock(data, c.plain)
	case format.Lz4:
		n, err = unframeLZ4(c.plain, data)
		if err != nil || n != size { // Older releases of Arrow wrote a bare block under this name.
			n, err = lz4.UncompressBlock(data, c.plain)
		}
	case format.Brotli:
		n, err = io.ReadFull(brotli.NewReader(bytes.NewReader(data)), c.plain)
	case format.Gzip:
		n, err = gunzip(c.plain[:size+1], data)
	default:
		return nil, refusal(fmt.Sprintf("is Parquet with the compression %v, which weir does not read: write it with zstd or snappy", c.codec))
	}
	if err != nil || n != size {
		return nil, fmt.Errorf("a page of %v cannot be decompressed", c.codec)
	}
	return c.plain, nil
}

// unframeLZ4 decompresses the blocks of Hadoop, each of which begins with its sizes without and with compression.
func unframeLZ4(dst, data []byte) (n int, _ error) {
	const sizesBytes = 8
	for len(data) >= sizesBytes {
		packed := int64(binary.BigEndian.Uint32(data[4:]))
		data = data[sizesBytes:]
		if packed > int64(len(data)) {
			return 0, errPage
		}
		more, err := lz4.UncompressBlock(data[:packed], dst[n:])
		if err != nil {
			return 0, err
		}
		n += more
		data = data[packed:]
	}
	return n, nil
}

// gunzip needs a spare byte in dst, so that it reads on to the checksum.
func gunzip(dst, data []byte) (int, error) {
	z, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return 0, err
	}
	n, err := io.ReadFull(z, dst)
	if err == io.ErrUnexpectedEOF || err == io.EOF {
		return n, nil
	}
	return n, err
}
