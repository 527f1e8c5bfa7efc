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

// This file is pure: it finds and decodes the lines of a file in another encoding than UTF-8.

// replacement stands for bytes that are no character.
var replacement = []byte("\ufffd")

// marks are the byte order marks. They override the encoding of a tap.
var marks = map[string]string{"\xef\xbb\xbf": "utf-8", "\xff\xfe": "utf-16le", "\xfe\xff": "utf-16be"}

// markBytesMax is the length of the longest of marks.
const markBytesMax = 3

// A charset is the encoding of one file.
type charset struct {
	encoding encoding.Encoding
	name     string // as the WHATWG Encoding Standard has it
	mark     string // begins the file; "": it has none
	lineEnd  []byte // is as long as a code unit
	decoder  transform.Transformer
}

// charsetOf returns the charset of a file that begins with head, for a valid Config with an Encoding.
func charsetOf(c Config, head []byte) *charset {
	s := &charset{name: c.Encoding, lineEnd: newline}
	for mark, name := range marks {
		if bytes.HasPrefix(head, []byte(mark)) {
			s.mark = mark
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

// beginsMark reports whether more bytes could make head a byte order mark.
func beginsMark(head []byte) bool {
	for mark := range marks {
		if len(head) < len(mark) && mark[:len(head)] == string(head) {
			return true
		}
	}
	return false
}

// wide reports whether s is UTF-16, where the byte of a newline also occurs within other characters.
func (s *charset) wide() bool { return len(s.lineEnd) == 2 }

// firstLine returns the first line of raw without its end, and whether it has one. raw must begin with a code unit.
func (s *charset) firstLine(raw []byte) (line []byte, whole bool) {
	for at := 0; ; at++ {
		i := bytes.Index(raw[at:], s.lineEnd)
		if i < 0 {
			return raw, false
		}
		at += i
		if !s.wide() || at%2 == 0 {
			return raw[:at], true
		}
	}
}

// appendText appends raw as UTF-8, and returns how many of its bytes that took. Unless raw has ended, it leaves an incomplete last
// character. It decodes each line by itself, so that a bad byte cannot swallow a newline.
func (s *charset) appendText(dst, raw []byte, ended bool) (_ []byte, n int) {
	for {
		line, whole := s.firstLine(raw[n:])
		dst = slices.Grow(dst, len(replacement)*len(line)+utf8.UTFMax)                     // No byte becomes more than that.
		made, used, _ := s.decoder.Transform(dst[len(dst):cap(dst)], line, whole || ended) // It fails only at an incomplete character.
		dst = dst[:len(dst)+made]
		if !whole {
			return dst, n + used
		}
		dst = append(dst, '\n')
		n += len(line) + len(s.lineEnd)
	}
}

// lost reports whether raw has bytes that are no characters. text is what appendText has made of it.
func (s *charset) lost(text, raw []byte) bool {
	replaced := bytes.Count(text, replacement)
	if replaced == 0 {
		return false
	}
	own, err := s.encoding.NewEncoder().Bytes(replacement)
	return err != nil || bytes.Count(raw, own) < replaced
}

// DecodesLines reports whether the reader of a file decodes it, while offsets count the bytes of the file. A record then ends with its file.
func DecodesLines(c Config) bool { return c.Encoding != "" && !c.CSV && !c.Files && c.JSONPath == "" }

// DetectRowFormat returns what finds the rows of CSV or the lines of UTF-16 in the file that in reads from its start. It returns nil for other
// text, and for CSV that cannot be read.
func DetectRowFormat(c Config, in io.Reader) *csv.FileFormat {
	if c.CSV {
		f, _ := csv.ReadFormat(in, Dialect(c), MaxRecordBytes(c), false)
		return f
	}
	head, _ := io.ReadAll(io.LimitReader(in, markBytesMax)) // The reader of the lines reports an error.
	if s := charsetOf(c, head); s.wide() {
		return csv.UTF16TextFormat(bytes.IndexByte(s.lineEnd, '\n'))
	}
	return nil
}

// SplitsEvent reports whether the line before an offset of around is in one event with a later line. head begins their file.
func SplitsEvent(c Config, head, around []byte, offset int) bool {
	before := around[:min(offset, len(around))]
	if DecodesLines(c) {
		s := charsetOf(c, head)
		before, _ = s.appendText(nil, before, true)
		around, _ = s.appendText(nil, around, true)
	}
	last := bytes.LastIndexByte(bytes.TrimSuffix(before, newline), '\n') + 1
	_, e := NewEventJoiner(c).Next(nil, around[last:], ConsumedAhead{}, InputEnded)
	return e.Reach > len(before)-last
}

// IsUTF16 reports whether the Encoding of c is UTF-16.
func IsUTF16(c Config) bool {
	_, name := csv.Dialect{Encoding: c.Encoding}.Charset()
	return strings.HasPrefix(name, "utf-16")
}
