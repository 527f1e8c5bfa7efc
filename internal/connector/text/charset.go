package text

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/transform"

	"weir/internal/connector/csv"
)

// This file finds and decodes the lines of text in encodings other than UTF-8. It keeps no state and opens no files.

// replacementChar is U+FFFD in UTF-8. Decoders substitute it for bytes that are not a valid character.
var replacementChar = []byte("\ufffd")

// byteOrderMarks maps each byte order mark (BOM) to its encoding. A BOM overrides the encoding configured on the tap.
var byteOrderMarks = map[string]string{"\xef\xbb\xbf": "utf-8", "\xff\xfe": "utf-16le", "\xfe\xff": "utf-16be"}

// maxBOMBytes is the length of the longest key of byteOrderMarks.
const maxBOMBytes = 3

// A charset is the character encoding of one input file. A tap with the encoding setting splits its input into lines
// but stores positions as offsets into the undecoded file, so it must be able both to find line ends in the raw bytes
// and to convert them to UTF-8.
type charset struct {
	encoding encoding.Encoding
	name     string // the name in the WHATWG Encoding Standard
	bom      string // the byte order mark that starts the file, or ""
	lineEnd  []byte // a newline in this encoding; one code unit long
	decoder  transform.Transformer
}

// detectCharset returns the charset of a file that starts with head. c must be valid and have an Encoding.
func detectCharset(c Config, head []byte) *charset {
	s := &charset{name: c.Encoding, lineEnd: newline}
	for bom, name := range byteOrderMarks {
		if bytes.HasPrefix(head, []byte(bom)) {
			s.bom = bom
			s.name = name
		}
	}
	s.encoding, s.name = csv.Dialect{Encoding: s.name}.Charset()
	s.decoder = s.encoding.NewDecoder()
	switch s.name {
	case "utf-16le":
		s.lineEnd = []byte("\n\x00")
	case "utf-16be":
		s.lineEnd = []byte("\x00\n")
	}
	return s
}

// isPartialBOM reports whether head is a proper prefix of a byte order mark, so that more bytes are needed to decide.
func isPartialBOM(head []byte) bool {
	for bom := range byteOrderMarks {
		if len(head) < len(bom) && bom[:len(head)] == string(head) {
			return true
		}
	}
	return false
}

// isUTF16 reports whether s is UTF-16, in which the byte '\n' also occurs inside other characters.
func (s *charset) isUTF16() bool { return len(s.lineEnd) == 2 }

// firstLine returns the first line of raw without its newline, and whether a newline was found. raw must start at a
// code unit boundary.
func (s *charset) firstLine(raw []byte) (line []byte, complete bool) {
	for offset := 0; ; offset++ {
		i := bytes.Index(raw[offset:], s.lineEnd)
		if i < 0 {
			return raw, false
		}
		offset += i
		if !s.isUTF16() || offset%2 == 0 {
			return raw[:offset], true
		}
	}
}

// appendUTF8 decodes raw, appends the result to dst, and returns how many bytes of raw it consumed. Unless atEOF is
// set, an incomplete last character is left unconsumed. Each line is decoded separately, so that an invalid byte cannot
// swallow a newline.
func (s *charset) appendUTF8(dst, raw []byte, atEOF bool) (_ []byte, n int) {
	for {
		line, complete := s.firstLine(raw[n:])
		dst = slices.Grow(dst, len(replacementChar)*len(line)+utf8.UTFMax) // The worst case: every byte is replaced.
		// Transform fails only at an incomplete character, which it leaves unconsumed.
		written, consumed, _ := s.decoder.Transform(dst[len(dst):cap(dst)], line, complete || atEOF)
		dst = dst[:len(dst)+written]
		if !complete {
			return dst, n + consumed
		}
		dst = append(dst, '\n')
		n += len(line) + len(s.lineEnd)
	}
}

// hasUndecodableBytes reports whether raw contains bytes that are not valid characters. text is the result of
// appendUTF8 for raw. A U+FFFD that was already in raw does not count.
func (s *charset) hasUndecodableBytes(text, raw []byte) bool {
	replaced := bytes.Count(text, replacementChar)
	if replaced == 0 {
		return false
	}
	encodedReplacement, err := s.encoding.NewEncoder().Bytes(replacementChar)
	return err != nil || bytes.Count(raw, encodedReplacement) < replaced
}

// DecodesLines reports whether the tap converts its input to UTF-8 line by line, while offsets count the undecoded
// bytes. In that mode a record never spans two files. CSV and input with a JSONPath are decoded by their own converters
// instead, and with c.Files each file is one record of unchanged bytes.
func DecodesLines(c Config) bool { return c.Encoding != "" && !c.CSV && !c.Files && c.JSONPath == "" }

// DetectRowFormat returns the format with which a caller can find the row boundaries of CSV, or the line boundaries of
// UTF-16 text. in must read the file from its start. The result is nil for other text, and for CSV that cannot be
// parsed.
func DetectRowFormat(c Config, in io.Reader) *csv.FileFormat {
	if c.CSV {
		f, _ := csv.ReadFormat(in, Dialect(c), MaxRecordBytes(c), false) // false: use the current CSV parser, not the legacy one
		return f
	}
	head, _ := io.ReadAll(io.LimitReader(in, maxBOMBytes)) // The line reader will hit and report any error.
	if s := detectCharset(c, head); s.isUTF16() {
		return csv.UTF16TextFormat(bytes.IndexByte(s.lineEnd, '\n'))
	}
	return nil
}

// SplitsEvent reports whether offset falls inside a multi-line log event, that is, whether the line before offset
// belongs to the same event as a later line. excerpt is a part of a file, offset is an index into excerpt, and head is
// the start of the same file.
func SplitsEvent(c Config, head, excerpt []byte, offset int) bool {
	before := excerpt[:min(offset, len(excerpt))]
	if DecodesLines(c) {
		s := detectCharset(c, head)
		before, _ = s.appendUTF8(nil, before, true)
		excerpt, _ = s.appendUTF8(nil, excerpt, true)
	}
	lastLineStart := bytes.LastIndexByte(bytes.TrimSuffix(before, newline), '\n') + 1
	// Parse the event that starts at the last line before offset. In a log that interleaves stdout and stderr, an earlier
	// event can own some of the following lines; the empty ConsumedAhead assumes that none does. Reach is the offset at
	// which the event ends.
	_, event := NewEventJoiner(c).Next(nil, excerpt[lastLineStart:], ConsumedAhead{}, InputEnded)
	return event.Reach > len(before)-lastLineStart
}

// IsUTF16 reports whether c.Encoding is UTF-16.
func IsUTF16(c Config) bool {
	_, name := csv.Dialect{Encoding: c.Encoding}.Charset()
	return strings.HasPrefix(name, "utf-16")
}
