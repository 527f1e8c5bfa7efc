package text

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"weir/internal/base/fileformat"
)

// maxZstdWindowBytes limits the window, the recent output that a zstd decompressor must keep in memory. The value is
// what "zstd -d" allows, and is enough for files from "zstd --long" and "zstd --ultra" with their default settings. A
// file uses only the window size that it declares.
const maxZstdWindowBytes = 128 << 20

// A FileDecoder reads the text of a file that cannot be split into lines as it is. It has two optional stages:
// decompression of gzip or zstd, followed by a converter that produces JSON Lines. However large the decompressed file
// is, it holds only a buffer and the decompressor's history window, which is at most maxZstdWindowBytes.
type FileDecoder struct {
	name           string
	compression    string // "gzip", "zstd", or "" for none
	input          *bufio.Reader
	inputBytesRead int64     // bytes read from the file into input
	decompressed   io.Reader // nil until the first Read
	converter      io.Reader // nil if the file is only decompressed
	err            error     // the error that ended decompression
	Free           func()    // releases the decompressor's resources
}

// sniffBytes is how much of a file is inspected to tell corrupt compressed data from text.
const sniffBytes = 512

// DetectCompression returns the compression that a file's first bytes indicate: "gzip", "zstd", or "" for none. It falls
// back on the extension of name in two cases:
//
//   - ReadAt fails, as it does on a pipe.
//   - The bytes are neither text nor a known format. The file may then be compressed but have a corrupt header, which
//     the decompressor will report.
func DetectCompression(f io.ReaderAt, name string) string {
	head := make([]byte, sniffBytes)
	n, err := f.ReadAt(head, 0)
	head = head[:n]
	switch format := detectBinaryFormat(head); {
	case format != nil && format.canDecompress:
		return format.name
	case err != nil && err != io.EOF, format == nil && isBinary(head):
		return fileformat.Compression(name)
	}
	return ""
}

// isBinary reports whether head, the start of a file, is not text in any common encoding.
func isBinary(head []byte) bool {
	if len(head) == 0 || HasUTF16BOM(head) {
		return false
	}
	truncatedMagic := slices.ContainsFunc(binaryFormats, func(f binaryFormat) bool { return f.canDecompress && strings.HasPrefix(f.magic[0], string(head)) })
	hasControlChars := slices.ContainsFunc(head, func(b byte) bool { return b < '\t' })
	return truncatedMagic || bytes.IndexByte(head, 0) >= 0 || hasControlChars && !utf8.Valid(head)
}

// NewDecompressor returns a FileDecoder that decompresses f, or nil if f is not compressed.
func NewDecompressor(f InputFile) *FileDecoder {
	compression := DetectCompression(f, f.Name())
	if compression == "" {
		return nil
	}
	return newFileDecoder(f, f.Name(), compression)
}

// WrapConverter returns a FileDecoder for a file that another package converts to lines, such as Parquet.
func WrapConverter(f InputFile, converter io.Reader) *FileDecoder {
	dec := newFileDecoder(f, f.Name(), "")
	dec.converter = converter
	return dec
}

// Converter returns the reader that converts the file to lines, or nil if there is none.
func (dec *FileDecoder) Converter() io.Reader { return dec.converter }

func newFileDecoder(f io.Reader, name, compression string) *FileDecoder {
	dec := &FileDecoder{name: name, compression: compression, Free: func() {}}
	countingReader := readerAdapter(func(p []byte) (int, error) {
		n, err := f.Read(p)
		dec.inputBytesRead += int64(n)
		return n, err
	})
	dec.input = bufio.NewReaderSize(countingReader, MinReadBytes)
	return dec
}

// Decompress returns a reader of the text of f. Like the file taps, it decompresses gzip and zstd and fails on other
// binary formats.
func Decompress(f *os.File) io.Reader {
	if dec := NewDecompressor(f); dec != nil {
		return dec
	}
	if err := RejectUnsupportedFormat(f); err != nil {
		return readerAdapter(func([]byte) (int, error) { return 0, err })
	}
	return f
}

// Read reads the decompressed and converted text.
func (dec *FileDecoder) Read(p []byte) (int, error) {
	if dec.converter != nil {
		return dec.converter.Read(p)
	}
	return dec.readDecompressed(p)
}

// readDecompressed fills p completely if it can, although a decompressor returns little data per call. After each read,
// the caller searches for the end of the current row, such as a CSV row, from that row's start. With short reads it
// would scan a long row many times.
func (dec *FileDecoder) readDecompressed(p []byte) (n int, err error) {
	if dec.decompressed == nil && dec.err == nil {
		dec.err = dec.wrapCorruption(dec.initDecompressor())
	}
	for n < len(p) && dec.err == nil {
		read, err := dec.decompressed.Read(p[n:])
		n += read
		dec.err = dec.wrapCorruption(err)
	}
	if n > 0 {
		return n, nil
	}
	return 0, dec.err
}

// initDecompressor reads the file's header and sets up dec.decompressed.
func (dec *FileDecoder) initDecompressor() error {
	if _, err := dec.input.Peek(1); err == io.EOF {
		return err
	}
	head, _ := dec.input.Peek(maxMagicBytes) // The next read will hit and report any error.
	if f := detectBinaryFormat(head); f != nil && !f.canDecompress {
		return &FormatError{dec.name, f}
	}
	if dec.compression == "gzip" {
		if magic, _ := dec.input.Peek(2); len(magic) == 2 && string(magic) != "\x1f\x8b" {
			return gzip.ErrHeader // Otherwise a non-gzip file shorter than a header would be reported as truncated.
		}
		z, err := gzip.NewReader(dec.input)
		if err == nil {
			z.Multistream(false)
			dec.decompressed = &gzipMemberReader{z, dec.input}
		}
		return err
	}
	// A concurrency of 1 keeps the decoder from starting goroutines.
	z, err := zstd.NewReader(dec.input, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindowBytes), zstd.WithDecoderLowmem(true))
	if err == nil {
		dec.decompressed, dec.Free = z, z.Close
	}
	return err
}

// A gzipMemberReader reads all members, or concatenated streams, of a gzip file. Like gzip itself, it ignores zero bytes
// after the last member. Tape drives and tools such as dd add those to fill their last block.
type gzipMemberReader struct {
	*gzip.Reader
	input *bufio.Reader
}

func (m *gzipMemberReader) Read(p []byte) (int, error) {
	for {
		n, err := m.Reader.Read(p)
		switch {
		case err != io.EOF:
			return n, err
		case n > 0:
			return n, nil // The next call sees io.EOF again.
		}
		padded := false
		b, err := m.input.ReadByte()
		for ; err == nil && b == 0; b, err = m.input.ReadByte() {
			padded = true
		}
		if err != nil {
			return 0, err // normally io.EOF
		}
		if padded {
			return 0, gzip.ErrHeader
		}
		_ = m.input.UnreadByte() // UnreadByte cannot fail right after ReadByte.
		if err := m.Reset(m.input); err != nil {
			return 0, err
		}
		m.Multistream(false)
	}
}

// wrapCorruption wraps a read error in a *DamagedError if the compressed data caused it. Other errors are returned
// unchanged.
func (dec *FileDecoder) wrapCorruption(err error) error {
	_, isFormatErr := errors.AsType[*FormatError](err)
	if _, isIOErr := errors.AsType[*fs.PathError](err); isFormatErr || isIOErr || dec.compression == "" || err == nil || err == io.EOF {
		return err
	}
	return &DamagedError{File: dec.name, Kind: dec.compression, Offset: dec.CompressedOffset(), Err: err}
}

// DamagedError reports a compressed file that cannot be decompressed any further. All complete lines before the problem
// have been read. Reading again would not help, so the process exits with the code for bad input data.
type DamagedError struct {
	File   string
	Kind   string // "gzip" or "zstd"
	Offset int64  // a byte offset in the file, at or just after the problem
	Err    error
}

func (e *DamagedError) Error() string {
	switch {
	case errors.Is(e.Err, io.ErrUnexpectedEOF):
		return fmt.Sprintf("%s: the %s data ends in the middle, at byte %d: the file is truncated", e.File, e.Kind, e.Offset)
	// Both errors mean that the window is too large. A zstd frame may declare that its window is its entire content, and
	// the library then returns ErrDecoderSizeExceeded.
	case errors.Is(e.Err, zstd.ErrWindowSizeExceeded), errors.Is(e.Err, zstd.ErrDecoderSizeExceeded):
		return fmt.Sprintf("%s: the frame at byte %d needs a window above %d MiB: compress it with --long=27 or less, "+
			"or read it with tap: {sh: 'zstd -dc --long=31 PATH'}", e.File, e.Offset, maxZstdWindowBytes>>20)
	case errors.Is(e.Err, zstd.ErrUnknownDictionary):
		return fmt.Sprintf("%s: the frame at byte %d needs a dictionary: read it with tap: {sh: 'zstd -dc -D DICTIONARY PATH'}", e.File, e.Offset)
	}
	return fmt.Sprintf("%s: invalid or damaged %s data at byte %d: %v", e.File, e.Kind, e.Offset, e.Err)
}

func (e *DamagedError) Unwrap() error { return e.Err }

// ExitCode returns EX_DATAERR from sysexits.h.
func (e *DamagedError) ExitCode() int { return 65 }

// An InputFile is an open local file, or an object in an object store.
type InputFile interface {
	io.ReadSeekCloser
	io.ReaderAt
	Name() string
	Stat() (os.FileInfo, error)
}

// CompressedOffset returns how many bytes of the file the decompressor has consumed.
func (dec *FileDecoder) CompressedOffset() int64 {
	return dec.inputBytesRead - int64(dec.input.Buffered())
}
