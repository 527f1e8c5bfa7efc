package pqfile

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
	// maxPageBytes limits the size of a page, whether compressed or not. A page is the unit in which Parquet compresses the
	// values of a column, and most writers end one at 1 MiB. The same limit applies to a row that is converted to JSON.
	maxPageBytes = 256 << 20
	// pageSlackBytes lets a page have a value of maxPageBytes, with its levels and the smaller values before it.
	pageSlackBytes = 32 << 20
	// A page header is usually a few dozen bytes, but its statistics may contain long values. readPageHeader therefore
	// starts with minPageHeaderBytes of input, and retries with more up to maxPageHeaderBytes.
	minPageHeaderBytes = 1 << 10
	maxPageHeaderBytes = 16 << 20
)

var errCorruptPage = errors.New("a page does not match its header")

// chunkReader reads and decompresses the pages of a column chunk, which is the data of one column in one row group of a
// Parquet file. It checks each size that the file claims before allocating memory for it.
type chunkReader struct {
	file           io.ReaderAt
	codec          format.CompressionCodec
	offset         int64  // file offset of the first byte that has not been read
	unreadBytes    int64  // bytes of the chunk from offset on
	readAheadBytes int64  // size of a read, unless a page needs more
	buf            []byte // bytes read from the file, of which buf[:pos] are consumed
	pos            int
	decompressed   []byte // the content of the last page
}

// FirstPageOffset returns the file offset at which a column chunk starts: at its dictionary page, if it has one.
func FirstPageOffset(m *ChunkMetadata) int64 {
	if m.DictionaryPageOffset > 0 && (m.DictionaryPageOffset < m.DataPageOffset || m.DataPageOffset == 0) {
		return m.DictionaryPageOffset
	}
	return m.DataPageOffset
}

// peek returns at least n bytes without consuming them, or all remaining bytes if there are fewer.
func (c *chunkReader) peek(n int) ([]byte, error) {
	buffered := len(c.buf) - c.pos
	if buffered >= n || c.unreadBytes == 0 {
		return c.buf[c.pos:], nil
	}
	more := int(min(c.unreadBytes, max(int64(n-buffered), c.readAheadBytes)))
	c.buf = append(c.buf[:0], c.buf[c.pos:]...)
	c.buf = slices.Grow(c.buf, more)[:buffered+more]
	c.pos = 0
	err := ReadFullAt(c.file, c.buf[buffered:], c.offset)
	c.offset += int64(more)
	c.unreadBytes -= int64(more)
	return c.buf, err
}

func (c *chunkReader) readPageHeader() (*format.PageHeader, error) {
	for size := minPageHeaderBytes; size <= maxPageHeaderBytes; size *= 4 {
		data, err := c.peek(size)
		if err != nil {
			return nil, err
		}
		h := new(format.PageHeader)
		if n, err := UnmarshalThrift(data[:min(size, len(data))], h); err == nil {
			c.pos += n
			return h, nil
		}
	}
	return nil, errors.New("the header of a page cannot be decoded")
}

// nextPage returns the header and the still compressed data of the next page. The data is valid until the next call.
func (c *chunkReader) nextPage() (*format.PageHeader, []byte, error) {
	h, err := c.readPageHeader()
	if err != nil {
		return nil, nil, err
	}
	if max(h.CompressedPageSize, h.UncompressedPageSize) > maxPageBytes+pageSlackBytes {
		// The caller puts the file's name before the text of a RejectionError.
		return nil, nil, RejectionError(fmt.Sprintf("has a Parquet page above %d MiB: write it with smaller row groups", maxPageBytes>>20))
	}
	size := int(h.CompressedPageSize)
	data, err := c.peek(size)
	switch {
	case err != nil:
		return nil, nil, err
	case size < 0 || size > len(data):
		return nil, nil, errCorruptPage
	case h.CRC != 0 && uint32(h.CRC) != crc32.ChecksumIEEE(data[:size]):
		return nil, nil, errors.New("a page has a wrong checksum")
	}
	c.pos += size
	return h, data[:size], nil
}

var zstdDecoder = sync.OnceValue(func() *zstd.Decoder {
	d, _ := zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderConcurrency(0)) // The options are valid.
	return d
})

// decompress returns the decompressed content of a page, which must be exactly size bytes. It allocates no more than
// that. The result is valid until the next call.
func (c *chunkReader) decompress(data []byte, size int) (_ []byte, err error) {
	if c.codec == format.Uncompressed || len(data) == 0 {
		return data, nil
	}
	if size < 0 {
		return nil, errCorruptPage
	}
	c.decompressed = slices.Grow(c.decompressed[:0], size+1)[:size] // The spare byte is for gunzip.
	n := 0
	switch c.codec {
	case format.Zstd:
		c.decompressed, err = zstdDecoder().DecodeAll(data, c.decompressed[:0])
		n = len(c.decompressed)
	case format.Snappy:
		if n, err = snappy.DecodedLen(data); err == nil && n == size {
			_, err = snappy.Decode(c.decompressed, data)
		}
	case format.Lz4Raw:
		n, err = lz4.UncompressBlock(data, c.decompressed)
	case format.Lz4:
		n, err = decompressHadoopLZ4(c.decompressed, data)
		if err != nil || n != size { // Under this codec, older releases of Apache Arrow wrote one LZ4 block without Hadoop's framing.
			n, err = lz4.UncompressBlock(data, c.decompressed)
		}
	case format.Brotli:
		n, err = io.ReadFull(brotli.NewReader(bytes.NewReader(data)), c.decompressed)
	case format.Gzip:
		n, err = gunzip(c.decompressed[:size+1], data)
	default:
		return nil, RejectionError(fmt.Sprintf("is Parquet with the compression %v, which weir does not read: write it with zstd or snappy", c.codec))
	}
	if err != nil || n != size {
		return nil, fmt.Errorf("a page of %v cannot be decompressed", c.codec)
	}
	return c.decompressed, nil
}

// decompressHadoopLZ4 decompresses LZ4 in Hadoop's framing, where each block starts with its uncompressed size and its
// compressed size.
func decompressHadoopLZ4(dst, data []byte) (n int, _ error) {
	const blockHeaderBytes = 8
	for len(data) >= blockHeaderBytes {
		compressedSize := int64(binary.BigEndian.Uint32(data[4:]))
		data = data[blockHeaderBytes:]
		if compressedSize > int64(len(data)) {
			return 0, errCorruptPage
		}
		written, err := lz4.UncompressBlock(data[:compressedSize], dst[n:])
		if err != nil {
			return 0, err
		}
		n += written
		data = data[compressedSize:]
	}
	return n, nil
}

// gunzip decompresses data into dst. dst needs one spare byte, so that the reader continues to the checksum and
// verifies it.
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

// readAheadBudgetBytes is roughly how much of a row group is read ahead, over all of its columns. If a row group is
// smaller than this budget, each column is read in full, one after the other. The file is then read sequentially, so an
// object store can serve it with a single request.
const readAheadBudgetBytes = 16 << 20

// VerifyChunk checks the headers and checksums of a chunk's pages, without decompressing them. The chunk must lie within file.
func VerifyChunk(file []byte, m *ChunkMetadata) error {
	pages := chunkReader{buf: file[FirstPageOffset(m):][:m.TotalCompressedSize]}
	for entries := int64(0); entries < m.NumValues; {
		h, _, err := pages.nextPage()
		if err != nil {
			return err
		}
		entries += entriesOf(h)
	}
	return nil
}

// entriesOf returns the number of entries in a page, which is 0 for a dictionary. At most one of the two headers is set.
func entriesOf(h *format.PageHeader) int64 {
	return int64(h.DataPageHeader.V.NumValues) + int64(h.DataPageHeaderV2.V.NumValues)
}
