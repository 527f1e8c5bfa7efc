package text

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

// windowMax is the most a .zst may have a reader remember, in bytes: what zstd -d allows, and what --long and --ultra need unless they
// are given more. A file takes only the window that it names.
const windowMax = 128 << 20

// Unpacker reads the text of a compressed file. What it holds of it is a window of at most windowMax
// and a buffer, whatever the file unpacks to.
type Unpacker struct {
	file   Opened
	kind   string // gzip or zstd
	packed *bufio.Reader
	read   int64     // bytes of file
	text   io.Reader // nil until the first Read
	Free   func()    // releases the decoder
}

// Packing is how a file is packed, going by its name; "": not at all.
func Packing(name string) string {
	switch {
	case strings.HasSuffix(name, ".gz"):
		return "gzip"
	case strings.HasSuffix(name, ".zst"):
		return "zstd"
	}
	return ""
}

// NewUnpacker returns nil for a file that is not packed.
func NewUnpacker(f Opened) *Unpacker {
	kind := Packing(f.Name())
	if kind == "" {
		return nil
	}
	u := &Unpacker{file: f, kind: kind, Free: func() {}}
	u.packed = bufio.NewReaderSize(counting{u}, ReadMin)
	return u
}

// Unpacked reads the text of a file, unpacked where its name ends in .gz or .zst, as the taps of files do.
func Unpacked(f *os.File) io.Reader {
	if u := NewUnpacker(f); u != nil {
		return u
	}
	if err := RefuseFormat(f); err != nil {
		return refused{err}
	}
	return f
}

// refused is a reader that only fails.
type refused struct{ err error }

func (r refused) Read([]byte) (int, error) { return 0, r.err }

// counting reads the file and counts.
type counting struct{ u *Unpacker }

func (c counting) Read(p []byte) (int, error) {
	n, err := c.u.file.Read(p)
	c.u.read += int64(n)
	return n, err
}

func (u *Unpacker) Read(p []byte) (int, error) {
	if err := u.begin(); err != nil {
		return 0, u.damaged(err)
	}
	n, err := u.text.Read(p)
	if err != nil && err != io.EOF {
		err = u.damaged(err)
	}
	return n, err
}

// begin reads the head of the file.
func (u *Unpacker) begin() error {
	if u.text != nil {
		return nil
	}
	if _, err := u.packed.Peek(1); err == io.EOF {
		return io.ErrUnexpectedEOF // even an empty text has a header when it is compressed
	}
	head, _ := u.packed.Peek(formatBytes) // the next read repeats an error
	if f := formatOf(head); f != nil && f.name != u.kind {
		return &FormatError{u.file.Name(), f}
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
func (u *Unpacker) damaged(err error) error {
	_, other := errors.AsType[*FormatError](err)
	if _, disk := errors.AsType[*fs.PathError](err); other || disk {
		return err
	}
	return &DamagedError{File: u.file.Name(), Kind: u.kind, Offset: u.Taken(), Err: err}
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

// Opened is an open file of the disk, or an object.
type Opened interface {
	io.ReadSeekCloser
	io.ReaderAt
	Name() string
	Stat() (os.FileInfo, error)
}

// Taken returns how many bytes of the file were decompressed.
func (u *Unpacker) Taken() int64 { return u.read - int64(u.packed.Buffered()) }
