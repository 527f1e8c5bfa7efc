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

// A charset is the character encoding of one input file. A tap with the key `encoding` emits its lines in UTF-8, but its
// positions are offsets into the undecoded file. It must therefore be able both to find line ends in the raw bytes and
// to convert the lines.
type charset struct {
	encoding encoding.Encoding
	name     string // the name in the WHATWG Encoding Standard
	bom      string // the byte order mark that starts the file, or ""
	lineEnd  []byte // a newline in this encoding; one code unit long
	decoder  transform.Transformer
}

// detectCharset returns the charset of a file that starts with head. cfg must be valid and have an Encoding.
func detectCharset(cfg Config, head []byte) *charset {
	cs := &charset{name: cfg.Encoding, lineEnd: newline}
	for bom, name := range byteOrderMarks {
		if bytes.HasPrefix(head, []byte(bom)) {
			cs.bom = bom
			cs.name = name
		}
	}
	// Look the name up in the table of encodings, which package csv has even though this text need not be CSV.
	cs.encoding, cs.name = csv.Dialect{Encoding: cs.name}.Charset()
	cs.decoder = cs.encoding.NewDecoder()
	switch cs.name {
	case "utf-16le":
		cs.lineEnd = []byte("\n\x00")
	case "utf-16be":
		cs.lineEnd = []byte("\x00\n")
	}
	return cs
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
// bytes. In that mode a record never spans two files. The mode does not apply to CSV, or to JSON from which the tap
// extracts the documents at cfg.JSONPath, since their parsers do the decoding. Nor does it apply with cfg.Files, which
// makes each file one record of unchanged bytes.
func DecodesLines(cfg Config) bool {
	return cfg.Encoding != "" && !cfg.CSV && !cfg.Files && cfg.JSONPath == ""
}

// DetectRowFormat returns the format with which a caller can find the row boundaries of CSV, or the line boundaries of
// UTF-16 text. in must read the file from its start. The result is nil for other text, and for CSV that cannot be
// parsed.
func DetectRowFormat(cfg Config, in io.Reader) *csv.FileFormat {
	if cfg.CSV {
		f, _ := csv.ReadFormat(in, Dialect(cfg), MaxRecordBytes(cfg), false) // false: use the current CSV parser, not the legacy one
		return f
	}
	head, _ := io.ReadAll(io.LimitReader(in, maxBOMBytes)) // The tap reports any error when it reads the file's lines.
	if s := detectCharset(cfg, head); s.isUTF16() {
		return csv.UTF16TextFormat(bytes.IndexByte(s.lineEnd, '\n')) // The argument gives the byte order: 0 is little-endian, and 1 big-endian.
	}
	return nil
}

// SplitsEvent reports whether offset falls inside a multi-line log event, that is, whether the line before offset
// belongs to the same event as a later line. excerpt is a part of a file, offset is an index into excerpt, and head is
// the start of the same file.
func SplitsEvent(cfg Config, head, excerpt []byte, offset int) bool {
	if hasOnlyCRLineEnds(excerpt) {
		excerpt = bytes.ReplaceAll(excerpt, []byte("\r"), newline)
	}
	before := excerpt[:min(offset, len(excerpt))]
	if DecodesLines(cfg) {
		s := detectCharset(cfg, head)
		before, _ = s.appendUTF8(nil, before, true)
		excerpt, _ = s.appendUTF8(nil, excerpt, true)
	}
	lastLineStart := bytes.LastIndexByte(bytes.TrimSuffix(before, newline), '\n') + 1
	// Parse the event that starts at the last line before offset, and see whether its end, event.Reach, lies beyond offset.
	// In a log that interleaves stdout and stderr, some of the following lines could belong to an earlier event. The empty
	// ConsumedAhead tells the parser to assume that none does.
	_, event := NewEventJoiner(cfg).Next(nil, excerpt[lastLineStart:], ConsumedAhead{}, InputEnded)
	return event.Reach > len(before)-lastLineStart
}

// IsUTF16 reports whether cfg.Encoding is UTF-16.
func IsUTF16(cfg Config) bool {
	_, name := csv.Dialect{Encoding: cfg.Encoding}.Charset()
	return strings.HasPrefix(name, "utf-16")
}
