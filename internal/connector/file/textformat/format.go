// Package textformat converts records into the bytes of an output file or object: lines of text, with an optional header
// line and optional compression. It opens no files.
//
// Compressed output is a sequence of independent frames, so a sink can append to it, and truncate it after any frame.
package textformat

import (
	"bytes"
	"io"
	"slices"

	"weir/internal/base/fileformat"
	"weir/internal/record/document"
	"weir/stream"
)

// maxCompressionOverheadBytes is the most that compression adds to a short text: all the headers and the trailer of one
// gzip member or zstd frame.
const maxCompressionOverheadBytes = 64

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
	f.isJSONLines = fileformat.Of(name) == fileformat.JSONLines
	if header != "" {
		f.header = slices.Clip([]byte(header + "\n"))
	}
	return f
}

// WithCSVHeader returns the format for CSV with the given header line, which may be empty.
func (f Format) WithCSVHeader(line string) Format {
	f.header, f.hasQuoting = FormatOf("", line).header, true
	return f
}

// WithCompressorOf returns a format that another goroutine may use concurrently with f, in place of other.
func (f Format) WithCompressorOf(other Format) Format {
	f.compressor = other.compressor
	return f
}

// Header returns the header line with its newline, or nil if there is none.
func (f Format) Header() []byte { return f.header }

// IsCompressed reports whether the format is gzip or zstd.
func (f Format) IsCompressed() bool { return f.compressor != nil }

// AppendFrame appends text to dst as one compressed frame, even if text is empty. The format must be compressed.
func (f Format) AppendFrame(dst, text []byte) []byte { return f.compressor.compress(dst, text) }

// NewReader returns a reader of the text of the file that r reads.
func (f Format) NewReader(r io.Reader) (io.Reader, error) {
	if f.compressor == nil {
		return r, nil
	}
	return f.compressor.newReader(r)
}

// AppendText is like the function AppendText, but puts a JSON document on one line if the format requires that.
func (f Format) AppendText(b []byte, r *stream.Record) []byte {
	if f.Compacts(r) {
		return append(append(b, document.Compact(r.Body)...), '\n')
	}
	return AppendText(b, r)
}

// Compacts reports whether r is a JSON document that AppendText puts on one line.
func (f Format) Compacts(r *stream.Record) bool {
	return f.isJSONLines && r.IsDocument() && !r.IsFile()
}

// CompressFile compresses the entire content of a file, unless it is already compressed in this format.
func (f Format) CompressFile(body []byte) []byte {
	if f.compressor == nil || bytes.HasPrefix(body, []byte(f.compressor.magic)) {
		return body
	}
	return f.compressor.compress(nil, body)
}

// MaxTextSize returns an upper bound for the size of the records as lines of text.
func MaxTextSize(records []stream.Record) (n int) {
	for i := range records {
		n += len(records[i].Body) + 1
	}
	return n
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

// StartsWithHeader reports whether the file that r reads starts with the format's header line.
func (f Format) StartsWithHeader(r io.Reader) bool {
	r, err := f.NewReader(r)
	if err != nil {
		return false
	}
	head := make([]byte, len(f.header))
	n, _ := io.ReadFull(r, head) // A read error counts as a mismatch.
	return bytes.Equal(bytes.TrimRight(head[:n], "\r\n"), bytes.TrimSuffix(f.header, []byte("\n")))
}

// AppendText appends a record's body and a newline to b. The newline is omitted if the record has HeaderNoNewline, or
// if the record holds an entire file that is empty or already ends with a newline.
func AppendText(b []byte, r *stream.Record) []byte {
	b = append(b, r.Body...)
	if r.IsFile() && (len(r.Body) == 0 || bytes.HasSuffix(r.Body, []byte("\n"))) || r.Header != nil && r.Header[HeaderNoNewline] != "" {
		return b
	}
	return append(b, '\n')
}

// HeaderNoNewline marks a record after which no newline is added when it is written to a file or an io.Writer. Such a
// record ends the output of a program that printed no final newline, or is a part of output that has no lines at all.
const HeaderNoNewline = "weir-unended"

// NoNewlineHeader returns a record header in which HeaderNoNewline is set.
func NoNewlineHeader() map[string]string { return map[string]string{HeaderNoNewline: "1"} }
