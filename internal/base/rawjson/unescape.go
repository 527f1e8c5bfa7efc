package rawjson

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"unicode/utf16"
	"unicode/utf8"
)

// AppendUnescaped appends s, the text between the quotes of a string, with its escapes decoded.
func AppendUnescaped(dst, s []byte) []byte {
	for {
		i := bytes.IndexByte(s, '\\')
		if i < 0 || i == len(s)-1 {
			return append(dst, s...)
		}
		r, size := DecodeEscape(s[i:])
		dst = utf8.AppendRune(append(dst, s[:i]...), r)
		s = s[i+size:]
	}
}

// controlByLetter maps the letter of an escape such as \n to its control character.
var controlByLetter = [256]byte{'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// DecodeEscape decodes the escape sequence at the start of s, which must have a backslash and at least one more byte. An
// unpaired surrogate becomes U+FFFD, as in jq. An invalid escape stands for the byte after its backslash.
func DecodeEscape(s []byte) (r rune, size int) {
	if s[1] != 'u' {
		return rune(cmp.Or(controlByLetter[s[1]], s[1])), 2
	}
	r, ok := ParseUnicodeEscape(s)
	if !ok {
		return 'u', 2
	}
	if !utf16.IsSurrogate(r) {
		return r, 6
	}
	low, _ := ParseUnicodeEscape(s[6:])
	if r = utf16.DecodeRune(r, low); r == utf8.RuneError {
		return r, 6
	}
	return r, 12
}

// ParseUnicodeEscape returns the UTF-16 code unit of the \uXXXX escape at the start of s, or 0 and false if there is none.
func ParseUnicodeEscape(s []byte) (codeUnit rune, ok bool) {
	if len(s) < 6 || s[0] != '\\' || s[1] != 'u' {
		return 0, false
	}
	var unit [2]byte
	if _, err := hex.Decode(unit[:], s[2:6]); err != nil {
		return 0, false
	}
	return rune(unit[0])<<8 | rune(unit[1]), true
}
