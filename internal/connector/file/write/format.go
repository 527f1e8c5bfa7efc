package write

import (
	"bytes"
	"io"
	"slices"
	"strings"

	"weir/internal/record/document"
	"weir/stream"
)

// This file converts records into the bytes of an output file: lines of text, with an optional header line and optional
// compression. It opens no files.

const (
	// maxRetainedTextBytes is the largest text buffer that is reused for the next Write. It is twice the usual size of a
	// Write whose records are blocks of lines.
	maxRetainedTextBytes = 8 << 20
	// maxCompressionOverheadBytes is the most that compression adds to a short text: all the headers and the trailer of one
	// gzip member or zstd frame.
	maxCompressionOverheadBytes = 64
)

// Format describes how a file or an object stores text: its header line and its compression. It is not safe for
// concurrent use.
type Format struct {
	header      []byte      // includes the newline; nil if there is no header
	compressor  *compressor // nil for plain text
	hasQuoting  bool        // a newline between double quotes does not end a line, as in CSV
	isJSONLines bool        // an indented JSON document is stored as one line
}

// FormatOf returns the format of a file with the given name and header line. The name's extension selects the
// compression, and JSON Lines. header may be empty.
func FormatOf(name, header string) Format {
	f := Format{compressor: compressorFor(name)}
	f.isJSONLines = strings.HasSuffix(strings.TrimSuffix(strings.TrimSuffix(name, ".gz"), ".zst"), ".jsonl")
	if header != "" {
		f.header = slices.Clip([]byte(header + "\n"))
	}
	return f
}

// AppendText is like the function AppendText, but puts a JSON document on one line if the format requires that.
func (f Format) AppendText(b []byte, r *stream.Record) []byte {
	if f.compacts(r) {
		return append(append(b, document.Compact(r.Body)...), '\n')
	}
	return AppendText(b, r)
}

func (f Format) compacts(r *stream.Record) bool {
	return f.isJSONLines && r.IsDocument() && !r.IsFile()
}

// CompressFile compresses the entire content of a file, unless it is already compressed in this format.
func (f Format) CompressFile(body []byte) []byte {
	if f.compressor == nil || bytes.HasPrefix(body, []byte(f.compressor.magic)) {
		return body
	}
	return f.compressor.compress(nil, body)
}

// maxTextSize returns an upper bound for the size of the records as lines of text.
func maxTextSize(records []stream.Record) (n int) {
	for i := range records {
		n += len(records[i].Body) + 1
	}
	return n
}

// joinLines returns prefix followed by the records as lines of text, which is valid until the next call.
func (s *fileSink) joinLines(prefix []byte, records []stream.Record) (text []byte, documents DocumentSpans) {
	if max(cap(s.buf), cap(s.compressed)) > maxRetainedTextBytes {
		s.buf, s.compressed = nil, nil
	}
	s.buf = append(slices.Grow(s.buf[:0], len(prefix)+maxTextSize(records)), prefix...)
	for i := range records {
		before := len(s.buf)
		s.buf = s.AppendText(s.buf, &records[i])
		documents.Append(len(s.buf)-before, records[i].IsDocument())
	}
	return s.buf, documents
}

// encodeRecords returns the bytes to append to the file for the records: with the header if the file has no text yet,
// and compressed if the format requires it.
func (s *fileSink) encodeRecords(records []stream.Record) []byte {
	var header []byte
	// The file has no lines yet. Its size need not be 0, because even an empty text takes some bytes when compressed.
	if s.size <= s.sizeWithoutText {
		header = s.header
	}
	text, _ := s.joinLines(header, records)
	if s.compressor == nil {
		return text
	}
	s.compressed = s.compressor.compress(s.compressed[:0], text)
	return s.compressed
}

// TextCapacity returns how many bytes of text are sure to fit into fileBytes, even if the text does not compress at
// all.
func (f Format) TextCapacity(fileBytes int64) int64 {
	if f.compressor != nil {
		// Allow for the fixed overhead, and for incompressible text to grow by 0.1%.
		return fileBytes - maxCompressionOverheadBytes - fileBytes/1024
	}
	return fileBytes
}

// FitLines encodes as many complete lines of text as fit into limit bytes of the file, and returns them along with the
// remaining text. If isNewFile is set, the result starts with the header and has at least one line, even if that
// exceeds the limit. A document counts as one line.
func (f Format) FitLines(text []byte, documents DocumentSpans, limit int64, isNewFile bool) (encoded, rest []byte) {
	var header []byte
	if isNewFile {
		header = f.header
	}
	// Each iteration takes the lines that are sure to fit even if they do not compress. They usually do compress, which
	// leaves space for another iteration. Only the first one adds the header.
	for ; len(text) > 0; header, isNewFile = nil, false {
		n := len(text)
		if capacity := f.TextCapacity(limit-int64(len(encoded))) - int64(len(header)); int64(n) > capacity {
			n = documents.around(text, f.lastLineEnd(text[:max(capacity, 0)])).start
		}
		if n == 0 && !isNewFile {
			break
		}
		if n == 0 {
			n = documents.around(text, f.firstLineEnd(text)).end
		}
		lines := text[:n]
		if header != nil {
			lines = append(header, lines...)
		}
		if text = text[n:]; f.compressor == nil {
			return lines, text
		}
		encoded = f.compressor.compress(encoded, lines)
	}
	return encoded, text
}

// countQuotes returns the number of double quotes in text, or 0 if the format has no quoting.
func (f Format) countQuotes(text []byte) int {
	if !f.hasQuoting {
		return 0
	}
	return bytes.Count(text, []byte{'"'})
}

// firstLineEnd returns the offset after the first newline of text that is outside quotes.
func (f Format) firstLineEnd(text []byte) (end int) {
	quotes := 0
	for line := range bytes.Lines(text) {
		end += len(line)
		if quotes += f.countQuotes(line); quotes%2 == 0 {
			break
		}
	}
	return end
}

// lastLineEnd returns the offset after the last newline of text that is outside quotes, or 0 if there is none.
func (f Format) lastLineEnd(text []byte) int {
	end := bytes.LastIndexByte(text, '\n') + 1
	for quotes := f.countQuotes(text[:end]); quotes%2 == 1; {
		start := bytes.LastIndexByte(text[:end-1], '\n') + 1
		quotes -= f.countQuotes(text[start:end])
		end = start
	}
	return end
}

// startsWithHeader reports whether the file that r reads starts with the format's header line.
func (f Format) startsWithHeader(r io.Reader) bool {
	if f.compressor != nil {
		var err error
		if r, err = f.compressor.newReader(r); err != nil {
			return false
		}
	}
	head := make([]byte, len(f.header))
	n, _ := io.ReadFull(r, head) // A read error counts as a mismatch.
	return bytes.Equal(bytes.TrimRight(head[:n], "\r\n"), bytes.TrimSuffix(f.header, newline))
}
