package textformat

import (
	"bufio"
	"bytes"
	"io"
)

// compressedFrameBytes is about how much of a streamed file goes into one gzip member or zstd frame.
const compressedFrameBytes = 1 << 20

// CompressingWriter is like CompressFile for content that does not fit into memory. The caller must flush the result, and
// must not use f for anything else.
func (f Format) CompressingWriter(dst io.Writer) *bufio.Writer {
	return bufio.NewWriterSize(&frameWriter{dst: dst, compressor: f.compressor}, compressedFrameBytes)
}

// frameWriter compresses each write as one frame, unless the first shows that the content is already compressed.
type frameWriter struct {
	dst        io.Writer
	compressor *compressor // nil if the content passes unchanged
	frame      []byte      // nil before the first write
}

func (w *frameWriter) Write(p []byte) (int, error) {
	if w.compressor == nil || w.frame == nil && bytes.HasPrefix(p, []byte(w.compressor.magic)) {
		w.compressor = nil
		return w.dst.Write(p)
	}
	w.frame = w.compressor.compress(w.frame[:0], p)
	if _, err := w.dst.Write(w.frame); err != nil {
		return 0, err
	}
	return len(p), nil
}
