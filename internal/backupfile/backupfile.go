// Package backupfile reads and writes the file of "weir cluster backup --full", in constant memory.
//
//	file     = magic, zstd(section...), SHA-256 of everything before it
//	section  = frame(Section as JSON), frame(content)..., empty frame
//	frame    = length as 4 bytes in big-endian order, that many bytes
//
// An empty frame in place of a section ends the list. The checksum covers the compressed bytes, so Verify finds any
// damage without interpreting them. Nodes send each other sections in the same form, but uncompressed.
package backupfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"io"

	"github.com/klauspost/compress/zstd"

	"weir/internal/formatversion"
)

const (
	// magicPrefix starts the files of all format versions, and magic those of the current one.
	magicPrefix = "weir full backup "
	magic       = magicPrefix + formatversion.FullBackup + "\n"
	// windowBytes is zstd's window, which determines the memory for writing and for reading.
	windowBytes = 1 << 20
	// verifyBufferBytes is how much Verify reads at a time.
	verifyBufferBytes = 256 << 10
)

// StagedName is the name, in a data directory, of a backup that the node restores when it starts.
const StagedName = "backup.restore"

// These errors continue a sentence that starts with the name of the file.
var (
	ErrDamaged = errors.New("is truncated or damaged")
	ErrNewer   = errors.New("is a backup of a newer weir")
)

// IsFull reports whether r starts like a full backup. It consumes nothing.
func IsFull(r *bufio.Reader) bool {
	start, _ := r.Peek(len(magicPrefix)) // The next read repeats an error.
	return string(start) == magicPrefix
}

// Write writes a file whose sections fill supplies, by calling WriteSection. After an error, the file has no checksum.
func Write(w io.Writer, fill func(io.Writer) error) error {
	sum := sha256.New()
	summed := io.MultiWriter(w, sum)
	if _, err := io.WriteString(summed, magic); err != nil {
		return err
	}
	zw, err := zstd.NewWriter(summed,
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(windowBytes))
	if err != nil {
		return err
	}
	if err := fill(zw); err != nil {
		return err
	}
	if err := EndSections(zw); err != nil {
		return err
	}
	if err := zw.Close(); err != nil {
		return err
	}
	_, err = w.Write(sum.Sum(nil))
	return err
}

// Verify reads a file to its end, and returns its checksum if it is intact.
func Verify(r io.Reader) (checksum []byte, _ error) {
	in, sum := bufio.NewReaderSize(r, verifyBufferBytes), sha256.New()
	isCurrent := false
	for first := true; ; first = false {
		data, err := in.Peek(in.Size())
		if err != nil && err != io.EOF {
			return nil, err
		}
		isCurrent = isCurrent || first && bytes.HasPrefix(data, []byte(magic))
		n := max(len(data)-sha256.Size, 0) // The last bytes may be the checksum.
		sum.Write(data[:n])
		switch {
		case err == nil:
			_, _ = in.Discard(n) // cannot fail for buffered bytes
		case !bytes.Equal(data[n:], sum.Sum(nil)):
			return nil, ErrDamaged
		case !isCurrent:
			return nil, ErrNewer
		default:
			return sum.Sum(nil), nil
		}
	}
}

// Read calls visit for each section of a file that Verify has accepted.
func Read(r io.Reader, visit func(Section, io.Reader) error) error {
	if _, err := io.CopyN(io.Discard, r, int64(len(magic))); err != nil {
		return unexpectedEOF(err)
	}
	zr, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(windowBytes))
	if err != nil {
		return err
	}
	defer zr.Close()
	return ReadSections(bufio.NewReader(zr), visit)
}
