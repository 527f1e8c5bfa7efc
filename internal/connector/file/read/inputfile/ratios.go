package inputfile

import (
	"bytes"
	"sync"

	"weir/internal/base/fileformat"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/text"
)

// maxTrackedRatios is the number of files for which a tap keeps a compression ratio. A compressed file without one
// counts as lag in full until all of it is acked.
const maxTrackedRatios = 1024

// CompressionRatios tracks how much text the most recently read compressed files have yielded from how many stored
// bytes. Positions count text, so the ratio is needed to express lag in stored bytes.
type CompressionRatios struct {
	mu    sync.Mutex
	files map[string]compressionRatio // by path; protected by mu
}

type compressionRatio struct{ textBytes, storedBytes int64 }

// Record stores that textBytes of text have been read from a file. It ignores a file that is not compressed.
func (c *CompressionRatios) Record(path string, in *File, textBytes int64) {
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

// StoredBytesAfter returns how many stored bytes of f come after an offset in its text. For a compressed file, that is
// an estimate.
func (c *CompressionRatios) StoredBytesAfter(f filelist.File, offset int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, known := c.files[f.Path]
	if !known && fileformat.Compression(f.Path) == "" {
		return max(0, f.Size-offset)
	}
	return f.Size - int64(float64(r.storedBytes)*(float64(min(offset, r.textBytes))/float64(max(r.textBytes, 1))))
}

// BytesAfter returns how many bytes on disk come after offset. For a compressed file, which has a decoder, offset refers
// to the decompressed text. The file must be positioned at offset.
//
// isLive means that the file is at the followed path. A last line without a newline then does not count, since it is
// not a record yet.
func (in *File) BytesAfter(offset int64, isLive bool) int64 {
	size := in.Info.Size()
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
