package read

import (
	"context"
	"hash/crc32"
	"io"

	"weir/internal/connector/text"
)

// checksumPageBytes is the size of the aligned pages of a file that a trailingChecksum covers.
const checksumPageBytes = 4 << 10

// trailingChecksum is the CRC-32C of the last 4 to 8 KiB of text before a position, or of all text if there is less.
// However large a record is, at most its last 8 KiB have to be checksummed.
type trailingChecksum struct {
	previous uint32 // the last complete page
	current  uint32 // the bytes since that page
}

// update extends the checksum by p, which starts at offset in the file.
func (c *trailingChecksum) update(p []byte, offset int64) {
	if from := checksumStart(offset+int64(len(p)), offset); from > offset { // Earlier pages drop out.
		*c = trailingChecksum{}
		p = p[from-offset:]
		offset = from
	}
	for len(p) > 0 {
		n := min(len(p), checksumPageBytes-int(offset%checksumPageBytes))
		c.current = crc32.Update(c.current, CRCTable(), p[:n])
		if offset += int64(n); offset%checksumPageBytes == 0 {
			c.previous, c.current = c.current, 0
		}
		p = p[n:]
	}
}

// maxHeadBytes is the most that a headChecksum covers. It equals the size of a reader's first read.
const maxHeadBytes = text.MinReadBytes

// headChecksum covers the start of a text as it was when reading began, usually far beyond the first record. Many files
// start with the same line, so a checksum of that record alone would not reveal that the file has been replaced.
type headChecksum struct {
	end int64  // offset at which the covered text ends; 0 if there is no checksum
	CRC uint32 // CRC-32C
}

// checksumStart returns the offset of the first byte that the trailingChecksum at offset covers, in a file that is read
// from textStart on.
func checksumStart(offset, textStart int64) int64 {
	return max(textStart, offset-offset%checksumPageBytes-checksumPageBytes)
}

// CRCTable returns the table for CRC-32C, which processors compute in hardware.
func CRCTable() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// checksummedOffset is an offset in the text of a file, together with checksums of the text before it. The text is the
// file's content after any decompression or conversion to lines.
type checksummedOffset struct {
	offset      int64
	trailingSum trailingChecksum // checksum of the last few KiB before offset
	fullCRC     uint32           // CRC-32C of all text before offset

	// eventOverlap counts the bytes after offset that were already emitted. It is zero except in a container log that
	// interleaves the multi-line events of stdout and stderr. There, an emitted event of one stream can extend past the
	// start of an unfinished event of the other, at which offset has to stay.
	eventOverlap text.ConsumedAhead
}

func (o *checksummedOffset) advance(b []byte) {
	o.trailingSum.update(b, o.offset)
	o.fullCRC = crc32.Update(o.fullCRC, CRCTable(), b)
	o.offset += int64(len(b))
}

// readUpTo advances c over content, and reports whether it has reached the offset end.
func (c *checksummedOffset) readUpTo(ctx context.Context, content io.Reader, end int64, buf []byte) bool {
	for c.offset < end {
		n, err := io.ReadFull(content, buf[:min(int64(len(buf)), end-c.offset)])
		if err != nil || ctx.Err() != nil {
			return false
		}
		c.advance(buf[:n])
	}
	return true
}
