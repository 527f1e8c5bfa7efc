package textformat

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"weir/internal/base/fileformat"
)

// compressor implements the compression of a .gz or .zst output. The file is a sequence of independent frames (gzip
// calls them members), one per write. Everything that was acked can therefore be decompressed, and after a crash the
// sink continues after the last complete frame.
//
// A single stream that is flushed after each write would compress small writes better. But a crash would leave that
// stream unfinished, and the sink would have to decompress and repair its end before it could append. With one frame per
// write, these compression ratios were measured on log lines of 100 bytes:
//
//	write size   ratio
//	8 MiB        4.2
//	512 KiB      4.2
//	4 KiB        3.8 (zstd 4.2)
//	1 KiB        2.9 (zstd 3.1)
//	one line     no gain
type compressor struct {
	// magic is the first bytes of every frame.
	magic string
	// compress appends text to dst as one frame, even if text is empty.
	compress func(dst, text []byte) []byte
	// skipFrame consumes one frame. It returns io.EOF if there are no more, and io.ErrUnexpectedEOF if the frame is
	// truncated.
	skipFrame func(r *bufio.Reader) error
	// verifyFrame checks the contents of a frame, whose end skipFrame has found, by decompressing it. For gzip it does
	// nothing, because finding the end of a gzip frame already requires decompressing it.
	verifyFrame func(r io.Reader) error
	// newReader returns a reader of the decompressed text of a file.
	newReader func(r io.Reader) (io.Reader, error)
}

// compressorFor returns the compressor that the extension of path calls for, or nil for plain text.
func compressorFor(path string) *compressor {
	switch fileformat.Compression(path) {
	case fileformat.Gzip:
		return newGzipCompressor()
	case fileformat.Zstd:
		// A concurrency of 1 keeps zstd from starting goroutines. The options are valid, so there can be no error.
		encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithZeroFrames(true))
		decoder, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true))
		return &compressor{
			magic:     "\x28\xb5\x2f\xfd", // RFC 8878, section 3.1.1
			compress:  func(dst, text []byte) []byte { return encoder.EncodeAll(text, dst) },
			skipFrame: skipZstdFrame,
			newReader: func(r io.Reader) (io.Reader, error) { return decoder, decoder.Reset(r) },
			verifyFrame: func(r io.Reader) error {
				if err := decoder.Reset(r); err != nil {
					return err
				}
				_, err := io.Copy(io.Discard, decoder)
				return err
			},
		}
	}
	return nil
}

func newGzipCompressor() *compressor {
	encoder, decoder := gzip.NewWriter(nil), new(gzip.Reader)
	return &compressor{
		magic: "\x1f\x8b\x08", // RFC 1952, section 2.3.1
		compress: func(dst, text []byte) []byte {
			out := bytes.NewBuffer(dst) // Writes to a buffer cannot fail.
			encoder.Reset(out)
			_, _ = encoder.Write(text)
			_ = encoder.Close()
			return out.Bytes()
		},
		skipFrame: func(r *bufio.Reader) error {
			if err := decoder.Reset(r); err != nil {
				return err
			}
			decoder.Multistream(false)
			_, err := io.Copy(io.Discard, decoder)
			return err
		},
		verifyFrame: func(io.Reader) error { return nil },
		newReader:   func(r io.Reader) (io.Reader, error) { return decoder, decoder.Reset(r) },
	}
}

// skipZstdFrame implements compressor.skipFrame for zstd. It follows the sizes in the block headers, and decompresses
// nothing (RFC 8878, section 3.1.1).
func skipZstdFrame(r *bufio.Reader) error {
	head, err := r.Peek(zstd.HeaderMaxSize)
	if len(head) == 0 {
		return err
	}
	var h zstd.Header
	if err := h.Decode(head); err != nil {
		return err
	}
	if err := discardBytes(r, h.HeaderSize+int(h.SkippableSize)); err != nil || h.Skippable {
		return err
	}
	for {
		var b [3]byte
		if _, err := io.ReadFull(r, b[:]); err != nil {
			return io.ErrUnexpectedEOF
		}
		isLastBlock := b[0]&1 != 0
		blockType := b[0] >> 1 & 3
		size := int(b[0])>>3 | int(b[1])<<5 | int(b[2])<<13
		switch blockType {
		case 1: // An RLE block stores a single byte.
			size = 1
		case 3: // reserved
			return zstd.ErrReservedBlockType
		}
		if err := discardBytes(r, size); err != nil {
			return err
		}
		if !isLastBlock {
			continue
		}
		if h.HasCheckSum {
			return discardBytes(r, 4) // the frame's checksum
		}
		return nil
	}
}

func discardBytes(r *bufio.Reader, n int) error {
	if _, err := r.Discard(n); err != nil {
		return io.ErrUnexpectedEOF
	}
	return nil
}

// ValidPrefixSize returns the total size of the complete frames in the first length bytes of a file, ignoring a truncated
// frame at the end. It decompresses every frame to check it, because after a power failure the file may have its new
// length although the data of the last write never reached the disk. A corrupt frame, or a truncated first frame, gives a
// *DamagedError.
func (f Format) ValidPrefixSize(ctx context.Context, file io.ReaderAt, length int64) (int64, error) {
	const bufferBytes = 64 << 10
	section := io.NewSectionReader(file, 0, length)
	br := bufio.NewReaderSize(section, bufferBytes)
	for offset := int64(0); ctx.Err() == nil; {
		err := f.compressor.skipFrame(br)
		read, _ := section.Seek(0, io.SeekCurrent) // Seek only queries the offset, and cannot fail.
		end := read - int64(br.Buffered())
		switch {
		case err == nil:
			err = f.compressor.verifyFrame(io.NewSectionReader(file, offset, end-offset))
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF) && offset > 0:
			return offset, nil
		case errors.Is(err, io.ErrUnexpectedEOF):
			err = errors.New("it ends in its first part")
		}
		if err != nil {
			return offset, &DamagedError{Offset: offset, Err: err}
		}
		offset = end
	}
	return 0, context.Cause(ctx)
}

// DamagedError reports that a sink cannot append to a file, because the content is not valid for the compression that
// the file's name implies.
type DamagedError struct {
	Path   string
	Offset int64 // the size of the valid prefix, in bytes
	Err    error
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("%s cannot be appended to: it is damaged from byte %d (%v): move it away, or shorten it with "+
		"truncate -s %d", e.Path, e.Offset, e.Err, e.Offset)
}
func (e *DamagedError) Unwrap() error { return e.Err }

// ExitCode returns EX_DATAERR from sysexits.h.
func (e *DamagedError) ExitCode() int { return 65 }
