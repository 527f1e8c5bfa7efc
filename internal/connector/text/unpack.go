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
)

// windowMax is the most a .zst may have a reader remember, in bytes: what zstd -d allows, and what --long and --ultra need unless they
// are given more. A file takes only the window that it names.
const windowMax = 128 << 20

// FileDecoder reads the text of a file that is compressed or converted. What it holds of it is a window of at most windowMax
// and a buffer, whatever the file unpacks to.
type FileDecoder struct {
	name   string
	kind   string // gzip or zstd; "": it is not compressed
	packed *bufio.Reader
	read   int64     // bytes of the file
	text   io.Reader // nil until the first Read
	lines  io.Reader // converts the file; nil: it is only decompressed
	err    error     // has ended the text
	Free   func()    // releases the decoder
}

// CompressionByName is how a file is packed, going by its name; "": not at all.
func CompressionByName(name string) string {
	switch {
	case strings.HasSuffix(name, ".gz"):
		return "gzip"
	case strings.HasSuffix(name, ".zst"):
		return "zstd"
	}
	return ""
}

// sniffBytes is how much of a file tells damaged compressed data from text.
const sniffBytes = 512

// DetectCompression is how a file is packed, going by its first bytes; "": not at all. The name counts only for a pipe, and for bytes that are
// neither text nor of a known format, so that a damaged header is reported.
func DetectCompression(f io.ReaderAt, name string) string {
	head := make([]byte, sniffBytes)
	n, err := f.ReadAt(head, 0)
	head = head[:n]
	switch format := formatOf(head); {
	case format != nil && format.unpacked:
		return format.name
	case err != nil && err != io.EOF, format == nil && isBinary(head):
		return CompressionByName(name)
	}
	return ""
}

// isBinary reports whether the start of a file is no text in any common encoding.
func isBinary(head []byte) bool {
	if len(head) == 0 || HasUTF16BOM(head) {
		return false
	}
	cutShort := slices.ContainsFunc(formats, func(f format) bool { return f.unpacked && strings.HasPrefix(f.magic[0], string(head)) })
	control := slices.ContainsFunc(head, func(b byte) bool { return b < '\t' })
	return cutShort || bytes.IndexByte(head, 0) >= 0 || control && !utf8.Valid(head)
}

// NewDecompressor returns nil for a file that is not packed.
func NewDecompressor(f InputFile) *FileDecoder {
	kind := DetectCompression(f, f.Name())
	if kind == "" {
		return nil
	}
	return newUnpacker(f, f.Name(), kind)
}

// WrapConverter returns the Unpacker of a file of which another package makes lines.
func WrapConverter(f InputFile, lines io.Reader) *FileDecoder {
	u := newUnpacker(f, f.Name(), "")
	u.lines = lines
	return u
}

// Converter returns what converts the file, or nil.
func (u *FileDecoder) Converter() io.Reader { return u.lines }

func newUnpacker(f io.Reader, name, kind string) *FileDecoder {
	u := &FileDecoder{name: name, kind: kind, Free: func() {}}
	counted := readerFunc(func(p []byte) (int, error) {
		n, err := f.Read(p)
		u.read += int64(n)
		return n, err
	})
	u.packed = bufio.NewReaderSize(counted, MinReadBytes)
	return u
}

// Decompress reads the text of a file, unpacked if it is gzip or zstd, as the taps of files do.
func Decompress(f *os.File) io.Reader {
	if u := NewDecompressor(f); u != nil {
		return u
	}
	if err := RejectUnsupportedFormat(f); err != nil {
		return readerFunc(func([]byte) (int, error) { return 0, err })
	}
	return f
}

// Read reads text.
func (u *FileDecoder) Read(p []byte) (int, error) {
	if u.lines != nil {
		return u.lines.Read(p)
	}
	return u.unpack(p)
}

// unpack fills p if it can. A decoder gives one window at a time, after each of which the caller would search a long row again.
func (u *FileDecoder) unpack(p []byte) (n int, err error) {
	if u.text == nil && u.err == nil {
		u.err = u.damaged(u.begin())
	}
	for n < len(p) && u.err == nil {
		more, err := u.text.Read(p[n:])
		n += more
		u.err = u.damaged(err)
	}
	if n > 0 {
		return n, nil
	}
	return 0, u.err
}

// begin reads the head of the file.
func (u *FileDecoder) begin() error {
	if _, err := u.packed.Peek(1); err == io.EOF {
		return err
	}
	head, _ := u.packed.Peek(formatBytes) // the next read repeats an error
	if f := formatOf(head); f != nil && !f.unpacked {
		return &FormatError{u.name, f}
	}
	if u.kind == "gzip" {
		if magic, _ := u.packed.Peek(2); len(magic) == 2 && string(magic) != "\x1f\x8b" {
			return gzip.ErrHeader // else a file shorter than a header would count as cut short
		}
		z, err := gzip.NewReader(u.packed)
		if err == nil {
			z.Multistream(false)
			u.text = &members{z, u.packed}
		}
		return err
	}
	// Without goroutines of its own.
	z, err := zstd.NewReader(u.packed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(windowMax), zstd.WithDecoderLowmem(true))
	if err == nil {
		u.text, u.Free = z, z.Close
	}
	return err
}

// members reads all members of gzip data, and passes over zeros behind the last, as gzip does: tapes and block copies leave them.
type members struct {
	*gzip.Reader
	packed *bufio.Reader
}

func (m *members) Read(p []byte) (int, error) {
	for {
		n, err := m.Reader.Read(p)
		switch {
		case err != io.EOF:
			return n, err
		case n > 0:
			return n, nil // the end comes again
		}
		padded := false
		b, err := m.packed.ReadByte()
		for ; err == nil && b == 0; b, err = m.packed.ReadByte() {
			padded = true
		}
		if err != nil {
			return 0, err // the end
		}
		if padded {
			return 0, gzip.ErrHeader
		}
		_ = m.packed.UnreadByte() // it was read last
		if err := m.Reset(m.packed); err != nil {
			return 0, err
		}
		m.Multistream(false)
	}
}

// damaged returns the error of a read. Only where the data is wrong is that a DamagedError.
func (u *FileDecoder) damaged(err error) error {
	_, other := errors.AsType[*FormatError](err)
	if _, disk := errors.AsType[*fs.PathError](err); other || disk || u.kind == "" || err == nil || err == io.EOF {
		return err
	}
	return &DamagedError{File: u.name, Kind: u.kind, Offset: u.CompressedOffset(), Err: err}
}

// DamagedError says that a compressed file cannot be unpacked any further; all whole lines before were
// read. Reading again does not help (exit 65).
type DamagedError struct {
	File   string
	Kind   string // gzip or zstd
	Offset int64  // in the file, in bytes; what is wrong is here or just before
	Err    error
}

func (e *DamagedError) Error() string {
	switch {
	case errors.Is(e.Err, io.ErrUnexpectedEOF):
		return fmt.Sprintf("%s: the %s data ends in the middle, at byte %d: the file was cut short", e.File, e.Kind, e.Offset)
	case errors.Is(e.Err, zstd.ErrWindowSizeExceeded), errors.Is(e.Err, zstd.ErrDecoderSizeExceeded): // the second is of a single segment
		return fmt.Sprintf("%s: the frame at byte %d needs a window above %d MiB: compress it with --long=27 or less, "+
			"or read it by tap: {sh: 'zstd -dc --long=31 PATH'}", e.File, e.Offset, windowMax>>20)
	case errors.Is(e.Err, zstd.ErrUnknownDictionary):
		return fmt.Sprintf("%s: the frame at byte %d needs a dictionary: read it by tap: {sh: 'zstd -dc -D DICTIONARY PATH'}", e.File, e.Offset)
	}
	return fmt.Sprintf("%s: this is no %s data, or damaged, at byte %d: %v", e.File, e.Kind, e.Offset, e.Err)
}

func (e *DamagedError) Unwrap() error { return e.Err }

// ExitCode is EX_DATAERR of sysexits.h.
func (e *DamagedError) ExitCode() int { return 65 }

// InputFile is an open file of the disk, or an object.
type InputFile interface {
	io.ReadSeekCloser
	io.ReaderAt
	Name() string
	Stat() (os.FileInfo, error)
}

// CompressedOffset returns how many bytes of the file were decompressed.
func (u *FileDecoder) CompressedOffset() int64 { return u.read - int64(u.packed.Buffered()) }
