package rawjson

import (
	"encoding/binary"
	"math/bits"
	"unicode/utf8"
)

// A Style is one way to write text as a JSON string. All styles escape only quotes, backslashes and control characters.
//
// The styles mean the same to a JSON parser, but their bytes differ. Callers hash and store those bytes, so neither a
// style nor a caller's choice of one may ever change.
type Style struct {
	escapeLetters       [' ']byte // for each control character, the letter of its short escape, or 0 to write it as \u00XX
	replacesInvalidUTF8 bool      // each invalid byte becomes U+FFFD; otherwise it is copied
}

var (
	// Normal uses all short escapes, as jq and Postgres do. It is for text that is known to be UTF-8.
	Normal = &Style{escapeLetters: [' ']byte{'\b': 'b', '\f': 'f', '\n': 'n', '\r': 'r', '\t': 't'}}
	// Sanitized produces valid JSON from arbitrary bytes, such as a line of a log.
	Sanitized = &Style{escapeLetters: [' ']byte{'\n': 'n', '\r': 'r', '\t': 't'}, replacesInvalidUTF8: true}
	// CSVField is for the fields of CSV files, once they are known to be UTF-8.
	CSVField = &Style{escapeLetters: [' ']byte{'\n': 'n'}}
)

// AppendQuoted appends text as a JSON string.
func (s *Style) AppendQuoted(dst, text []byte) []byte {
	return append(s.AppendEscaped(append(dst, '"'), text), '"')
}

// AppendEscaped appends text as the contents of a JSON string, without the quotes.
func (s *Style) AppendEscaped(dst, text []byte) []byte {
	start := 0 // text[start:i] needs no change, and is not copied yet
	for i := PlainLength(text); i < len(text); i++ {
		switch c := text[i]; {
		case needsEscape(c):
			dst = s.AppendByte(append(dst, text[start:i]...), c)
			start = i + 1
		case s.replacesInvalidUTF8 && c >= utf8.RuneSelf:
			_, size := utf8.DecodeRune(text[i:])
			if size == 1 {
				dst = append(append(dst, text[start:i]...), "\ufffd"...)
				start = i + 1
			}
			i += size - 1
		}
	}
	return append(dst, text[start:]...)
}

// AppendByte appends one byte of a string's contents, and escapes it if necessary. It does not validate UTF-8.
func (s *Style) AppendByte(dst []byte, c byte) []byte {
	switch {
	case c == '"' || c == '\\':
		return append(dst, '\\', c)
	case c >= ' ':
		return append(dst, c)
	case s.escapeLetters[c] != 0:
		return append(dst, '\\', s.escapeLetters[c])
	}
	return append(dst, '\\', 'u', '0', '0', '0'+c>>4, "0123456789abcdef"[c&15])
}

// PlainLength returns how many leading bytes of text are ASCII that needs no escaping.
func PlainLength(text []byte) (n int) {
	for ; n+8 <= len(text); n += 8 {
		if found := NonPlainByteMask(binary.LittleEndian.Uint64(text[n : n+8])); found != 0 {
			return n + bits.TrailingZeros64(found)>>3
		}
	}
	for n < len(text) && text[n] < utf8.RuneSelf && !needsEscape(text[n]) {
		n++
	}
	return n
}

func needsEscape(c byte) bool { return c < ' ' || c == '"' || c == '\\' }
