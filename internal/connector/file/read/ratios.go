package read

import (
	"bytes"
	"sync"

	"weir/internal/connector/text"
)

// maxTrackedRatios is the number of files for which a tap keeps a compression ratio. A compressed file without one
// counts as lag in full until all of it is acked.
const maxTrackedRatios = 1024

// compressionRatios tracks how much text the most recently read compressed files have yielded from how many stored
// bytes. Positions count text, so the ratio is needed to express lag in stored bytes.
type compressionRatios struct {
	mu    sync.Mutex
	files map[string]compressionRatio // by path; protected by mu
}

type compressionRatio struct{ textBytes, storedBytes int64 }

// record stores that textBytes of text have been read from a file. It ignores a file that is not compressed.
func (c *compressionRatios) record(path string, in *inputFile, textBytes int64) {
	if in.decoder == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.files[path]; c.files == nil || !known && len(c.files) == maxTrackedRatios {
		c.files = make(map[string]compressionRatio)
	}
	// peeked is text that has been decompressed, but not yet returned to the caller.
	r := compressionRatio{textBytes + int64(len(in.peeked)), in.decoder.CompressedOffset()}
	if rows := in.parquetReader(); rows != nil {
		r.storedBytes = rows.BytesConsumed()
	}
	c.files[path] = r
}

// storedBytesAfter returns how many stored bytes of f come after an offset in its text. For a compressed file, that is
// an estimate.
func (c *compressionRatios) storedBytesAfter(f File, offset int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, known := c.files[f.path]
	if !known && text.CompressionByName(f.path) == "" {
		return max(0, f.size-offset)
	}
	return f.size - int64(float64(r.storedBytes)*(float64(min(offset, r.textBytes))/float64(max(r.textBytes, 1))))
}

// bytesAfter returns how many bytes on disk come after offset. For a compressed file, which has a decoder, offset refers
// to the decompressed text. The file must be positioned at offset.
//
// isLive means that the file is at the followed path. A last line without a newline then does not count, since it is
// not a record yet.
func (in *inputFile) bytesAfter(offset int64, isLive bool) int64 {
	size := in.info.Size()
	switch {
	case in.decoder != nil && offset > 0 && len(in.peek(1)) == 0:
		return 0
	case in.decoder != nil && offset > 0:
		// The decoder reads ahead, and may have consumed the entire file. Text remains, however, so report at least one byte.
		return max(size-in.decoder.CompressedOffset(), 1)
	case !isLive || size <= offset:
		return max(size-offset, 0)
	}
	start := max(offset, size-text.MinReadBytes)
	tail := make([]byte, size-start)
	n, _ := in.ReadAt(tail, start) // n is smaller if the file was just truncated.
	return start - offset + int64(bytes.LastIndexByte(tail[:n], '\n')+1)
}
