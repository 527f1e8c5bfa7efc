package text

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
)

// A charsetDecoder converts a tap's input to UTF-8, if the tap has the `encoding` key (Config.Encoding). It sits
// between a Source, which supplies the bytes of one file after another, and the Reader that splits the text into
// records.
//
// Positions count the undecoded bytes of a file, so each record must be mapped back to the raw bytes that it came from.
// The decoder retains those bytes until the reader has consumed their text. Every decoded line corresponds to exactly
// one raw line, so counting newlines is all the mapping that is needed.
//
// A nil *charsetDecoder stands for input that is already UTF-8.
type charsetDecoder struct {
	cfg     Config
	readRaw readFunc
	// src is nil if the input is a stream that is never resumed. No mapping is needed then, and raw holds only the
	// bytes that are not yet decoded.
	src        Source
	streamName string // names the input if src is nil

	decoderFileState

	warnedOfInvalidBytes bool
}

// decoderFileState is the part of a charsetDecoder that is reset for each file.
type decoderFileState struct {
	charset      *charset // nil until it is detected
	raw          []byte   // read from the source, and not yet part of a record
	padding      int      // 1 if initCharset inserted a byte at the start of raw to realign UTF-16, and otherwise 0
	decodedBytes int      // length of the prefix of raw that is already decoded
	text         []byte   // decoded, and not yet returned by read
	// endErr is returned once text is empty. It is io.EOF at the end of the input, or ErrNextFile at the end of a file
	// that another one follows.
	endErr    error
	fileEnded bool // read has returned ErrNextFile.
}

// A fileReopener is a Source that can read a file again from its start. A decoder that resumes within a file needs that
// to find the byte order mark.
type fileReopener interface {
	Reopen(path string) (io.ReadCloser, error)
}

// withCharsetDecoding wraps readRaw so that it returns UTF-8. It is for streams whose offsets need no mapping. CSV is
// left alone, because package csv decodes each field itself.
func withCharsetDecoding(c Config, name string, readRaw readFunc) readFunc {
	if c.Encoding == "" || c.CSV {
		return readRaw
	}
	// WithSharedWarnings gives the Config a set of the warnings already logged, so that each is logged only once.
	return (&charsetDecoder{cfg: WithSharedWarnings(c), readRaw: readRaw, streamName: name}).read
}

// read is a readFunc that returns the decoded text.
func (d *charsetDecoder) read(ctx context.Context, p []byte) (int, error) {
	if d.fileEnded {
		d.resetFile()
	}
	for len(d.text) == 0 && d.endErr == nil {
		n, err := d.readRaw(ctx, p)
		d.raw = append(d.raw, p[:n]...)
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, ErrNextFile):
			d.endErr = err
		case errors.Is(err, ErrRewind): // The source will deliver the unconsumed bytes again.
			d.resetFile()
			return 0, err
		case err != nil:
			return 0, err
		}
		if d.charset == nil {
			if err := d.initCharset(); err != nil {
				return 0, err
			}
		}
		if d.charset != nil {
			d.decodePending()
		}
	}
	if len(d.text) == 0 {
		d.fileEnded = errors.Is(d.endErr, ErrNextFile)
		return 0, d.endErr
	}
	n := copy(p, d.text)
	d.text = dropPrefix(d.text, n)
	return n, nil
}

// dropPrefix returns b without its first n bytes. It releases an exhausted buffer, because a tap that follows a glob
// has thousands of decoders.
func dropPrefix(b []byte, n int) []byte {
	if n == len(b) {
		return nil
	}
	return b[n:]
}

func (d *charsetDecoder) location() (name string, offset int64) {
	if d.src == nil {
		return d.streamName, 0
	}
	return d.src.Location()
}

// initCharset detects the charset of the current file. It leaves d.charset nil if too few bytes have been read to tell.
func (d *charsetDecoder) initCharset() error {
	if len(d.raw) == 0 || d.endErr == nil && isPartialBOM(d.raw) {
		return nil
	}
	name, offset := d.location()
	if offset == 0 && detectBinaryFormat(d.raw) != nil {
		return rejectBinary(name, d.raw, false) // false: binary formats are not allowed
	}
	head := d.raw
	if files, ok := d.src.(fileReopener); ok && offset > 0 {
		in, err := files.Reopen(name)
		if err != nil {
			return err
		}
		defer in.Close()
		head, err = io.ReadAll(io.LimitReader(in, maxBOMBytes))
		if err != nil {
			return err
		}
	}
	d.charset = detectCharset(d.cfg, head)
	if bytes.HasPrefix(d.raw, []byte(d.charset.bom)) {
		d.decodedBytes = len(d.charset.bom)
	}
	if d.charset.isUTF16() && offset%2 == 1 {
		// The source of a followed file skips the NUL bytes at the file's start. But in UTF-16, a NUL can be half of a
		// two-byte code unit, and an odd offset shows that the last skipped NUL was. Put it back to realign the code units.
		d.raw = slices.Insert(d.raw, 0, 0)
		d.padding = 1
		// In big-endian text, the NUL is the first half of the next character, which must be decoded. In little-endian text,
		// it is the second half of the previous newline, so two bytes must be skipped. The index of the NUL in the encoded
		// newline tells the two apart: it is 0 for big-endian and 1 for little-endian.
		d.decodedBytes = 2 * bytes.IndexByte(d.charset.lineEnd, 0)
	}
	return nil
}

// decodePending decodes the newly read bytes into d.text, which must be empty.
func (d *charsetDecoder) decodePending() {
	raw := d.raw[d.decodedBytes:]
	text, n := d.charset.appendUTF8(nil, raw, d.endErr != nil)
	raw = raw[:n]
	d.text = text
	d.decodedBytes += n
	if !d.warnedOfInvalidBytes && d.charset.hasUndecodableBytes(text, raw) {
		d.warnedOfInvalidBytes = true
		name, _ := d.location()
		d.cfg.warnOnce("bytes that do not fit the encoding become U+FFFD", "file", name, "encoding", d.charset.name,
			"remedy", "correct the encoding setting of the tap")
	}
	if d.src == nil {
		d.consume(d.decodedBytes)
	}
}

// rawBytesOf returns the file bytes from which text was decoded. text must be the next text that the reader consumes.
// If it ends within a line, the result covers all of that line that has been decoded; this happens only when the reader
// is about to skip the rest of the line, or when the file has ended.
func (d *charsetDecoder) rawBytesOf(text []byte) []byte {
	if d == nil {
		return text
	}
	return d.rawBytesOfLines(bytes.Count(text, newline), !bytes.HasSuffix(text, newline))
}

// rawBytesOfLines returns the file bytes of the next complete lines, and of the incomplete line after them if
// hasPartialLine is set.
func (d *charsetDecoder) rawBytesOfLines(lines int, hasPartialLine bool) []byte {
	if d.charset == nil {
		return nil
	}
	n := 0
	for range lines {
		line, _ := d.charset.firstLine(d.raw[n:d.decodedBytes])
		n += len(line) + len(d.charset.lineEnd)
	}
	if hasPartialLine {
		line, _ := d.charset.firstLine(d.raw[n:d.decodedBytes])
		n += len(line)
	}
	return d.raw[min(d.padding, n):n]
}

// consume drops the n bytes that rawBytesOf has returned.
func (d *charsetDecoder) consume(n int) {
	if d == nil || n == 0 {
		return
	}
	d.raw = dropPrefix(d.raw, d.padding+n)
	d.decodedBytes -= d.padding + n
	d.padding = 0
}

// hasBytesAfterLastRecord reports whether a file has ended with bytes that belong to no record, as a file with only a
// byte order mark does.
func (d *charsetDecoder) hasBytesAfterLastRecord() bool {
	return d != nil && d.fileEnded && len(d.raw) > 0
}

// isUTF16 reports whether the current file is UTF-16.
func (d *charsetDecoder) isUTF16() bool { return d != nil && d.charset != nil && d.charset.isUTF16() }

// resetFile discards everything that was read from the current file.
func (d *charsetDecoder) resetFile() {
	if d != nil {
		d.decoderFileState = decoderFileState{}
	}
}
