package read

import (
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"weir/internal/connector/text"
	"weir/node/pipes"
)

// openIn opens a file of a view, or of the disk if there is none.
func openIn(v *view, path string) (text.InputFile, error) {
	if v != nil {
		return v.open(path)
	}
	return os.Open(path)
}

// input is an open file. If it is compressed, reading it gives the decompressed text.
type input struct {
	text.InputFile
	info    os.FileInfo       // when it was opened
	packed  *text.FileDecoder // nil: it is text
	regular bool              // it is no pipe, terminal or device: reading it does not wait for others
	unsplit bool              // it was opened with the settings of unsplit
	size    int64             // of text, when it was opened; 0: not known
	ahead   []byte            // text that was read to look at it, and comes next
	failed  error             // the error that follows ahead
}

// openInput opens a file to follow. It refuses UTF-16, unless that is the tap's encoding.
func openInput(c text.Config, path string) (*input, error) {
	if text.IsUTF16(c) {
		return openAny(nil, path)
	}
	return refuseUTF16(openAny(nil, path))
}

// openFor opens the text that a tap with these settings cuts, and that its offsets count.
func openFor(c text.Config, v *view, path string) (*input, error) {
	in, err := openFile(v, path, c)
	if err == nil && (in.info.Size() > 0 || !in.regular) {
		if err := text.CheckParquet(c, in.Name(), in.rows() != nil); err != nil {
			in.Close()
			return nil, err
		}
	}
	switch {
	case c.CSV, c.Files, c.Encoding != "": // It may be in UTF-16.
		return refuseFormat(in, err)
	case c.Raw:
		return refuseUTF16(in, err)
	}
	return refuseUTF16(refuseFormat(in, err))
}

func refuseUTF16(in *input, err error) (*input, error) {
	if err == nil && in.size > 0 {
		var mark [2]byte
		if _, _ = in.ReadAt(mark[:], 0); text.HasUTF16BOM(mark[:]) { // the next read repeats an error
			in.Close()
			return nil, &text.EncodingError{File: in.Name()}
		}
	}
	return in, err
}

// openAny opens a file of text in any encoding.
func openAny(v *view, path string) (*input, error) {
	return refuseFormat(openFile(v, path, text.Config{}))
}

func refuseFormat(in *input, err error) (*input, error) {
	if err != nil {
		return nil, err
	}
	if err := text.RejectUnsupportedFormat(in.InputFile); err != nil && in.rows() == nil {
		in.Close()
		return nil, err
	}
	return in, nil
}

// unpackerOf returns nil for a file that is read as it is. With Config.Raw, that is each whose name does not say otherwise.
func unpackerOf(f text.InputFile, c text.Config) *text.FileDecoder {
	if c.Raw && text.CompressionByName(f.Name()) == "" {
		return nil
	}
	if rows := rowsOf(f, c); rows != nil {
		return text.WrapConverter(f, rows)
	}
	return text.WithJSONConversion(f, text.NewDecompressor(f), c)
}

// mayBePacked reports whether the name or the bytes of a file say that it is compressed or converted, and so has no ranges.
func mayBePacked(path string, c text.Config) bool {
	if text.CompressionByName(path) != "" {
		return true
	}
	if _, err := statRegular(path); err != nil { // Opening a named pipe would wait.
		return false
	}
	in, err := openFile(nil, path, c)
	if err != nil {
		return false // Reading the file reports it.
	}
	defer in.Close()
	return in.packed != nil && in.rows() == nil
}

// openFile opens the file at path for reading from its start.
func openFile(v *view, path string, c text.Config) (*input, error) {
	f, err := openIn(v, path)
	if err != nil && v != nil {
		return nil, err
	} else if err != nil {
		return nil, fmt.Errorf("read the input: %w%s", err, whyMissing(path, err))
	}
	info, err := f.Stat()
	in := &input{InputFile: f, info: info, packed: unpackerOf(f, c), regular: err == nil && info.Mode().IsRegular()}
	switch {
	case err != nil:
	case info.IsDir():
		err = fmt.Errorf("%s is a directory", f.Name())
	case !in.regular && in.packed != nil:
		err = fmt.Errorf("%s is no regular file: have it unpacked before it comes here, or read it by tap: {sh: 'cat PATH'}", f.Name())
	case !in.regular:
		pipes.Grow(f.(*os.File)) // a block has what the pipe holds
	case in.packed == nil:
		in.size = info.Size()
	}
	if err != nil {
		in.Close()
		return nil, fmt.Errorf("read the input: %w", err)
	}
	return in, nil
}

// begin returns the head of the text. The file must stand at first, where the text begins.
func (in *input) begin(first int64) head {
	if !in.regular {
		return head{}
	}
	in.ahead = in.look(headMax)
	if len(in.ahead) == 0 {
		return head{}
	}
	return head{first + int64(len(in.ahead)), crc32.Checksum(in.ahead, castagnoli())}
}

// look reads n bytes, or less where there are no more.
func (in *input) look(n int64) []byte {
	text := make([]byte, n)
	has, err := io.ReadFull(in, text)
	if err != io.EOF && err != io.ErrUnexpectedEOF { // the end may be another by then
		in.failed = err
	}
	return text[:has]
}

// resume goes to the place at, of a text that is read from first, and compares what is before it, and
// its head. The error is a reset where that is another text.
func (in *input) resume(at place, first int64) error {
	if at.offset == 0 {
		return nil
	}
	if !in.regular {
		return text.ResetErrorf("%s is no regular file: what was read of it cannot be read again", in.Name())
	}
	if at.head.end > at.offset {
		return in.resumeInHead(at, first)
	}
	from := sumFrom(at.offset, first)
	var has int64
	var err error
	if in.packed != nil {
		has, err = in.discard(from, at.group)
	} else {
		has, err = in.Seek(from, io.SeekStart)
	}
	content := make([]byte, at.offset-from)
	if err == nil {
		var n int
		n, err = io.ReadFull(in, content)
		has += int64(n)
	}
	switch {
	case err == io.EOF || err == io.ErrUnexpectedEOF:
		return in.shorter(has, at.offset)
	case err != nil:
		return fmt.Errorf("read the input: %w", err)
	}
	var s sum
	s.add(content, from)
	if s != at.sum {
		return in.another(at)
	}
	return nil
}

// resumeInHead is resume for a place in the head, so that what is before it is a part of what is compared.
func (in *input) resumeInHead(at place, first int64) error {
	n := at.head.end - first
	if n > headMax || at.offset < first {
		return in.another(at)
	}
	if in.packed == nil {
		if _, err := in.Seek(first, io.SeekStart); err != nil {
			return fmt.Errorf("read the input: %w", err)
		}
	}
	text := in.look(n)
	if in.failed != nil {
		return fmt.Errorf("read the input: %w", in.failed)
	}
	if int64(len(text)) < n || crc32.Checksum(text, castagnoli()) != at.head.sum {
		return in.another(at)
	}
	in.ahead = text[at.offset-first:]
	return nil
}

// another is the error of a file whose text is not the one that was read before.
func (in *input) another(at place) error {
	return text.ResetErrorf("%s is another file than the one of which %d bytes were read before", in.Name(), at.offset)
}

// shorter is the error of a file that is shorter than what was read of it before.
func (in *input) shorter(size, offset int64) error {
	if in.packed == nil {
		size = in.size
	}
	return text.ResetErrorf("%s has %d bytes, and %d were read before: it is another file now", in.Name(), size, offset)
}

// Read reads text.
func (in *input) Read(p []byte) (int, error) {
	if len(in.ahead) > 0 {
		n := copy(p, in.ahead)
		in.ahead = in.ahead[n:]
		return n, nil
	}
	in.ahead = nil
	if in.failed != nil {
		return 0, in.failed
	}
	if in.packed != nil {
		return in.packed.Read(p)
	}
	return in.InputFile.Read(p)
}

// Seek goes to a place in a file that is not packed.
func (in *input) Seek(offset int64, whence int) (int64, error) {
	in.ahead, in.failed = nil, nil
	return in.InputFile.Seek(offset, whence)
}

func (in *input) Close() error {
	if in.packed != nil {
		in.packed.Free()
	}
	return in.InputFile.Close()
}
