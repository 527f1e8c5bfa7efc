package filepos

import (
	"context"
	"hash/crc32"
	"io"

	"weir/internal/connector/text"
)

// ChecksumPageBytes is the size of the aligned pages of a file that a TrailingChecksum covers.
const ChecksumPageBytes = 4 << 10

// TrailingChecksum is the CRC-32C of the last 4 to 8 KiB of text before a position, or of all text if there is less.
// However large a record is, at most its last 8 KiB have to be checksummed.
type TrailingChecksum struct {
	previous uint32 // the last complete page
	current  uint32 // the bytes since that page
}

// Update extends the checksum by p, which starts at offset in the file.
func (c *TrailingChecksum) Update(p []byte, offset int64) {
	if from := ChecksumStart(offset+int64(len(p)), offset); from > offset { // Earlier pages drop out.
		*c = TrailingChecksum{}
		p = p[from-offset:]
		offset = from
	}
	for len(p) > 0 {
		n := min(len(p), ChecksumPageBytes-int(offset%ChecksumPageBytes))
		c.current = crc32.Update(c.current, CRCTable(), p[:n])
		if offset += int64(n); offset%ChecksumPageBytes == 0 {
			c.previous, c.current = c.current, 0
		}
		p = p[n:]
	}
}

// MaxHeadBytes is the most that a HeadChecksum covers. It equals the size of a reader's first read.
const MaxHeadBytes = text.MinReadBytes

// HeadChecksum covers the start of a text as it was when reading began, usually far beyond the first record. Many files
// start with the same line, so a checksum of that record alone would not reveal that the file has been replaced.
type HeadChecksum struct {
	End int64  // offset at which the covered text ends; 0 if there is no checksum
	CRC uint32 // CRC-32C
}

// ChecksumStart returns the offset of the first byte that the TrailingChecksum at offset covers, in a file that is read
// from textStart on.
func ChecksumStart(offset, textStart int64) int64 {
	return max(textStart, offset-offset%ChecksumPageBytes-ChecksumPageBytes)
}

// CRCTable returns the table for CRC-32C, which processors compute in hardware.
func CRCTable() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// ChecksummedOffset is an offset in the text of a file, together with checksums of the text before it. The text is the
// file's content after any decompression or conversion to lines.
type ChecksummedOffset struct {
	Offset      int64
	TrailingSum TrailingChecksum // checksum of the last few KiB before offset
	FullCRC     uint32           // CRC-32C of all text before offset

	// EventOverlap counts the bytes after offset that were already emitted. It is zero except in a container log that
	// interleaves the multi-line events of stdout and stderr. There, an emitted event of one stream can extend past the
	// start of an unfinished event of the other, at which offset has to stay.
	EventOverlap text.ConsumedAhead
}

// Advance moves the offset past b, the next bytes of the text.
func (o *ChecksummedOffset) Advance(b []byte) {
	o.TrailingSum.Update(b, o.Offset)
	o.FullCRC = crc32.Update(o.FullCRC, CRCTable(), b)
	o.Offset += int64(len(b))
}

// ReadUpTo advances c over content, and reports whether it has reached the offset end.
func (c *ChecksummedOffset) ReadUpTo(ctx context.Context, content io.Reader, end int64, buf []byte) bool {
	for c.Offset < end {
		n, err := io.ReadFull(content, buf[:min(int64(len(buf)), end-c.Offset)])
		if err != nil || ctx.Err() != nil {
			return false
		}
		c.Advance(buf[:n])
	}
	return true
}
