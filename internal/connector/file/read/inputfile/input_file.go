// Package inputfile opens one file or object as the text that a tap splits into records.
//
// A File decompresses its content, and converts Parquet and JSON documents to lines. All offsets count that text. An ObjectView lets
// the same code read the objects of a store. To resume, File.SeekAndVerify checks the few KiB before a position, and ScanPrefix
// checksums all that was read before. The package never modifies its input.
package inputfile

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"weir/internal/base/fileformat"
	"weir/internal/base/pipes"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
)

// OpenUndecoded opens a file or an object without decoding it. objects presents the contents of an object store, such as
// S3, as files. If it is nil, here and in the functions below, path names a local file.
func OpenUndecoded(objects *ObjectView, path string) (text.InputFile, error) {
	if objects != nil {
		return objects.open(path)
	}
	return os.Open(path)
}

// File is an open file or object, as all file taps read it. Read returns its text: compressed files are decompressed, and
// Parquet or JSON documents are converted to lines. The offsets in positions count that text.
type File struct {
	text.InputFile
	// Info describes the file at the time it was opened.
	Info os.FileInfo
	// decoder decompresses or converts the file. It is nil for plain text.
	decoder *text.FileDecoder
	// IsRegular is false for a pipe, terminal or device, where a read may block on another process.
	IsRegular bool
	// JSONConversion is that of the release which has started to read the file.
	JSONConversion JSONConversion
	// Size is the length of the text in bytes when the file was opened, or 0 if that is unknown.
	Size int64
	// peeked is text that was read in order to inspect it. Read returns it first.
	peeked []byte
	// peekErr is the error that Read returns after peeked.
	peekErr error
}

// IsDecoded reports whether the file is decompressed or converted. Such a file cannot seek.
func (in *File) IsDecoded() bool { return in.decoder != nil }

// OpenToFollow opens a file that is to be followed. It rejects UTF-16, unless that is the tap's encoding.
func OpenToFollow(cfg text.Config, path string) (*File, error) {
	if text.IsUTF16(cfg) {
		return OpenAnyEncoding(nil, path)
	}
	return rejectUTF16(OpenAnyEncoding(nil, path))
}

// Open opens the text that a tap with the settings cfg splits into records, and that its offsets count. It rejects
// formats and encodings that those settings cannot handle.
func Open(cfg text.Config, objects *ObjectView, path string) (*File, error) {
	in, err := openUnchecked(objects, path, cfg)
	if err == nil && (in.Info.Size() > 0 || !in.IsRegular) {
		if err := text.CheckParquet(cfg, in.Name(), in.parquetReader() != nil); err != nil {
			in.Close()
			return nil, err
		}
	}
	switch {
	// UTF-16 is allowed for CSV, if each file becomes one record (Files), and if the tap names an encoding.
	case cfg.CSV, cfg.Files, cfg.Encoding != "":
		return rejectBinaryFormat(in, err)
	// Raw asks for archives and other binary data to be split at their newline bytes, instead of being rejected.
	case cfg.Raw:
		return rejectUTF16(in, err)
	}
	return rejectUTF16(rejectBinaryFormat(in, err))
}

// rejectUTF16 takes the results of opening a file, and passes them on. If the file starts with a UTF-16 byte order mark,
// it closes the file and returns an error instead.
func rejectUTF16(in *File, err error) (*File, error) {
	if err == nil && in.Size > 0 {
		var bom [2]byte
		if _, _ = in.ReadAt(bom[:], 0); text.HasUTF16BOM(bom[:]) { // The next read reports any error.
			in.Close()
			return nil, &text.EncodingError{File: in.Name()}
		}
	}
	return in, err
}

// OpenAnyEncoding opens a text file without checking its encoding.
func OpenAnyEncoding(objects *ObjectView, path string) (*File, error) {
	return rejectBinaryFormat(openUnchecked(objects, path, text.Config{}))
}

// rejectBinaryFormat takes the results of opening a file, and passes them on. If the file has a known format that cannot
// be read as lines, it closes the file and returns an error instead. Parquet is accepted.
func rejectBinaryFormat(in *File, err error) (*File, error) {
	if err != nil {
		return nil, err
	}
	if err := text.RejectUnsupportedFormat(in.InputFile); err != nil && in.parquetReader() == nil {
		in.Close()
		return nil, err
	}
	return in, nil
}

// newDecoder returns the decompressor or converter for f, or nil if f is read as it is. With text.Config.Raw, a file is
// decoded only if its name has a compression suffix.
func newDecoder(f text.InputFile, cfg text.Config) *text.FileDecoder {
	if cfg.Raw && fileformat.Compression(f.Name()) == "" {
		return nil
	}
	if rows := newParquetReader(f, cfg); rows != nil {
		return text.WrapConverter(f, rows)
	}
	return text.WithJSONConversion(f, text.NewDecompressor(f), cfg)
}

// MayNeedDecoding reports whether the name or the first bytes of a file show that it is compressed or converted. Such a
// file must be read from its start, so it cannot be divided into byte ranges that are read separately. Parquet does not
// count, since it can be divided by row groups.
func MayNeedDecoding(path string, cfg text.Config) bool {
	if fileformat.Compression(path) != "" {
		return true
	}
	if _, err := filelist.StatRegular(path); err != nil { // Opening a named pipe would block.
		return false
	}
	in, err := openUnchecked(nil, path, cfg)
	if err != nil {
		return false // The reader reports the error.
	}
	defer in.Close()
	return in.decoder != nil && in.parquetReader() == nil
}

// openUnchecked opens the file at path for reading from its start, without validating its format or encoding.
func openUnchecked(objects *ObjectView, path string, cfg text.Config) (*File, error) {
	f, err := OpenUndecoded(objects, path)
	if err != nil && objects != nil {
		return nil, err
	} else if err != nil {
		return nil, fmt.Errorf("read the input: %w%s", err, missingFileHint(path, err))
	}
	info, err := f.Stat()
	in := &File{InputFile: f, Info: info, decoder: newDecoder(f, cfg), IsRegular: err == nil && info.Mode().IsRegular()}
	switch {
	case err != nil:
	case info.IsDir():
		err = fmt.Errorf("%s is a directory", f.Name())
	case !in.IsRegular && in.decoder != nil:
		err = fmt.Errorf("%s is not a regular file: decompress it first, or read it with tap: {sh: 'cat PATH'}", f.Name())
	case !in.IsRegular:
		pipes.Grow(f.(*os.File)) // Enlarge the pipe's buffer, which limits the size of a block of lines.
	case in.decoder == nil:
		in.Size = info.Size()
	}
	if err != nil {
		in.Close()
		return nil, fmt.Errorf("read the input: %w", err)
	}
	return in, nil
}

// PeekHeadChecksum returns the checksum of the head, which is the first MaxHeadBytes of the text, without consuming it.
// textStart is the offset at which that text starts. It is 0, unless the partition is only a byte range of the file. The
// file must be positioned at textStart.
func (in *File) PeekHeadChecksum(textStart int64) filepos.HeadChecksum {
	if !in.IsRegular {
		return filepos.HeadChecksum{}
	}
	in.peeked = in.peek(filepos.MaxHeadBytes)
	if len(in.peeked) == 0 {
		return filepos.HeadChecksum{}
	}
	return filepos.HeadChecksum{End: textStart + int64(len(in.peeked)), CRC: crc32.Checksum(in.peeked, filepos.CRCTable())}
}

// peek reads up to n bytes, and stores any error other than EOF for a later Read.
func (in *File) peek(n int64) []byte {
	text := make([]byte, n)
	got, err := io.ReadFull(in, text)
	if err != io.EOF && err != io.ErrUnexpectedEOF { // EOF is not stored, since the file may grow.
		in.peekErr = err
	}
	return text[:got]
}

// SeekAndVerify moves to pos in a text that starts at textStart, and compares the text with the checksums in pos. If the
// file is not the one that was read before, the error is a stream.ErrReset, which makes the tap start a new generation.
//
// Every position has a checksum of the last few KiB before it (TrailingSum). A generation's first position also has a
// head checksum, which covers the start of the text and may extend past the position.
func (in *File) SeekAndVerify(pos filepos.Position, textStart int64) error {
	if pos.Offset == 0 {
		return nil
	}
	if !in.IsRegular {
		return text.ResetErrorf("%s is not a regular file: what was read of it cannot be read again", in.Name())
	}
	if pos.Head.End > pos.Offset {
		return in.seekAndVerifyInHead(pos, textStart)
	}
	from := filepos.ChecksumStart(pos.Offset, textStart)
	var reached int64
	var err error
	if in.decoder != nil {
		reached, err = in.discardUpTo(from, pos.RowGroup) // Decoded text cannot seek. In Parquet, the row groups before RowGroup are skipped undecoded.
	} else {
		reached, err = in.Seek(from, io.SeekStart)
	}
	content := make([]byte, pos.Offset-from)
	if err == nil {
		var n int
		n, err = io.ReadFull(in, content)
		reached += int64(n)
	}
	switch {
	case err == io.EOF || err == io.ErrUnexpectedEOF:
		return in.truncatedError(reached, pos.Offset)
	case err != nil:
		return fmt.Errorf("read the input: %w", err)
	}
	var checksum filepos.TrailingChecksum
	checksum.Update(content, from)
	if checksum != pos.TrailingSum {
		return in.ReplacedError(pos)
	}
	return nil
}

// seekAndVerifyInHead is SeekAndVerify for a position inside the text that its head checksum covers. That checksum
// includes everything before the position, so no other comparison is needed.
func (in *File) seekAndVerifyInHead(pos filepos.Position, textStart int64) error {
	n := pos.Head.End - textStart
	if n > filepos.MaxHeadBytes || pos.Offset < textStart {
		return in.ReplacedError(pos)
	}
	if in.decoder == nil {
		if _, err := in.Seek(textStart, io.SeekStart); err != nil {
			return fmt.Errorf("read the input: %w", err)
		}
	}
	text := in.peek(n)
	if in.peekErr != nil {
		return fmt.Errorf("read the input: %w", in.peekErr)
	}
	if int64(len(text)) < n || crc32.Checksum(text, filepos.CRCTable()) != pos.Head.CRC {
		return in.ReplacedError(pos)
	}
	in.peeked = text[pos.Offset-textStart:]
	return nil
}

// ReplacedError returns the stream.ErrReset for a file whose text differs from what was read before.
func (in *File) ReplacedError(pos filepos.Position) error {
	return text.ResetErrorf("%s was replaced after %d bytes of it were read", in.Name(), pos.Offset)
}

// truncatedError returns the stream.ErrReset for a file that is shorter than what was read of it before.
func (in *File) truncatedError(size, offset int64) error {
	if in.decoder == nil {
		size = in.Size
	}
	return text.ResetErrorf("%s has %d bytes, but %d were read before: it was replaced", in.Name(), size, offset)
}

// Read reads the decoded text, starting with any bytes that were peeked.
func (in *File) Read(p []byte) (int, error) {
	if len(in.peeked) > 0 {
		n := copy(p, in.peeked)
		in.peeked = in.peeked[n:]
		return n, nil
	}
	in.peeked = nil
	if in.peekErr != nil {
		return 0, in.peekErr
	}
	if in.decoder != nil {
		return in.decoder.Read(p)
	}
	return in.InputFile.Read(p)
}

// Seek sets the file offset and discards peeked bytes. It must not be used on a file that has a decoder.
func (in *File) Seek(offset int64, whence int) (int64, error) {
	in.peeked, in.peekErr = nil, nil
	return in.InputFile.Seek(offset, whence)
}

// Close frees the decoder and closes the file.
func (in *File) Close() error {
	if in.decoder != nil {
		in.decoder.Free()
	}
	return in.InputFile.Close()
}

// OpenUncompressed opens a regular local file of plain text. It returns ErrCompressed for any file that needs decoding,
// which includes Parquet.
func OpenUncompressed(path string) (*File, error) {
	if _, err := filelist.StatRegular(path); err != nil { // Opening a named pipe would block.
		return nil, err
	}
	in, err := OpenAnyEncoding(nil, path)
	if err == nil && in.decoder != nil {
		in.Close()
		return nil, ErrCompressed
	}
	return in, err
}

// ChecksumAt returns the checksum that a position at offset in an uncompressed file would have.
func (in *File) ChecksumAt(offset int64) (checksum filepos.TrailingChecksum) {
	from := filepos.ChecksumStart(offset, 0)
	checksum.Update(in.ReadTextAt(from, offset-from), from)
	return checksum
}

// SkipHole seeks past the hole at offset, which is where the file has been read to, and returns the new offset. It stays at
// offset if the file is decoded, has peeked text or cannot report its holes. The hole is then read as NULs.
func (in *File) SkipHole(offset int64) int64 {
	if in.decoder == nil && len(in.peeked) == 0 {
		if data, err := in.Seek(offset, unix.SEEK_DATA); err == nil {
			return data
		}
	}
	return offset
}

// IsLinked reports whether the file still has a name in some directory.
func (in *File) IsLinked() bool {
	info, err := in.Stat()
	return err == nil && info.Sys().(*syscall.Stat_t).Nlink > 0
}

// ReadTextAt returns up to n bytes at offset in an uncompressed file, without moving the file offset.
func (in *File) ReadTextAt(offset, n int64) []byte {
	text := make([]byte, n)
	got, _ := in.ReadAt(text, offset) // A regular read reports any error.
	return text[:got]
}

// ErrCompressed is the reason why a file that needs decoding cannot be followed.
var ErrCompressed = errors.New("it is compressed, so it does not grow: read it without follow")

// missingFileHint returns a suffix for the error of a missing file that the user may believe to exist, or "".
func missingFileHint(path string, err error) string {
	if !errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	if target, err := os.Readlink(path); err == nil {
		return fmt.Sprintf(": it is a link to %s, which does not exist", target)
	}
	if strings.ContainsAny(filepath.Base(path), "*?") {
		return ": for a pattern, write glob instead of file"
	}
	return ""
}

// ID returns the identity of a local file.
func (in *File) ID() filepos.FileID {
	return filelist.IDAt(fmt.Sprint("/dev/fd/", in.InputFile.(*os.File).Fd()), in.Info) // Use the descriptor, since the path may name another file by now.
}
