package jq

// This file has pure functions that traverse and rewrite JSON text without decoding it. The text must be valid:
// nothing here checks for errors. Output is in normal form, which is how jq -c prints JSON: without whitespace, and
// with only the escapes that JSON requires.

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"unicode/utf16"
	"unicode/utf8"
)

func isWhitespace(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' }

func skipWhitespace(b []byte, i int) int {
	for i < len(b) && b[i] <= ' ' && isWhitespace(b[i]) {
		i++
	}
	return i
}

// skipString returns the offset after the string that starts at i.
func skipString(b []byte, i int) int {
	for i++; ; i++ {
		// Skip eight bytes at a time up to the next quote or backslash.
		for ; i+8 <= len(b); i += 8 {
			w := binary.LittleEndian.Uint64(b[i : i+8])
			// nonPlainByteMask sets the high bit of the first quote, backslash, control or non-ASCII byte in the 8-byte word w.
			// Only non-ASCII bytes have that bit set in w itself, so "&^ w" excludes them. A valid string has no control bytes,
			// which leaves the quote and the backslash. The number of trailing zero bits, divided by 8, is the byte's index.
			if found := nonPlainByteMask(w) &^ w; found != 0 {
				i += bits.TrailingZeros64(found) >> 3
				break
			}
		}
		switch b[i] {
		case '"':
			return i + 1
		case '\\':
			i++
		}
	}
}

// skipValue returns the offset after the value that starts at i.
func skipValue(b []byte, i int) int {
	switch b[i] {
	case '"':
		return skipString(b, i)
	case '[', '{':
		for depth := 0; ; i++ {
			switch b[i] {
			case '"':
				i = skipString(b, i) - 1
			case '[', '{':
				depth++
			case ']', '}':
				if depth--; depth == 0 {
					return i + 1
				}
			}
		}
	}
	for i < len(b) && b[i] > ' ' && b[i] != ',' && b[i] != ']' && b[i] != '}' {
		i++
	}
	return i
}

// skipSeparator skips whitespace, commas and colons from i on. It stops at a value or a closing bracket.
func skipSeparator(b []byte, i int) int {
	for b[i] <= ' ' || b[i] == ',' || b[i] == ':' {
		i++
	}
	return i
}

// nextElement returns the element that follows byte offset i in the array or object v, and the offset after it.
// Pass 1 to get the first element. An object yields names and values alternately. After the last element,
// nextElement returns the absent (zero) Value.
func (v Value) nextElement(i int) (Value, int) {
	if i = skipSeparator(v.text, i); i == len(v.text)-1 {
		return Value{}, i
	}
	end := skipValue(v.text, i)
	return v.subValue(i, end), end
}

// closeContainer finishes an array or object whose elements were each written with a trailing comma. It removes the
// last comma and appends the bracket.
func closeContainer(b []byte, bracket byte) []byte {
	if b[len(b)-1] == ',' {
		b = b[:len(b)-1]
	}
	return append(b, bracket)
}

// appendNormalized appends the JSON text b in normal form.
func appendNormalized(dst, b []byte) []byte {
	start, inString := 0, false // b[start:i] is the text that the loop has scanned, but not yet copied
	for i := 0; i < len(b); {
		if inString && i+8 <= len(b) {
			// As in skipString, advance to the next quote or backslash, or by all eight bytes if they have neither.
			w := loadWord(b[i : i+8])
			n := bits.TrailingZeros64(nonPlainByteMask(w)&^w) >> 3
			if i += n; n == 8 {
				continue
			}
		}
		switch c := b[i]; {
		case c == '\\' && (b[i+1] == 'u' || b[i+1] == '/'):
			r, size := unescape(b[i:])
			if dst = append(dst, b[start:i]...); r < ' ' || r == '"' || r == '\\' {
				dst = appendEscapeSequence(dst, byte(r))
			} else {
				dst = utf8.AppendRune(dst, r)
			}
			i += size
			start = i
		case c == '\\':
			i += 2
		case c <= ' ' && !inString:
			dst = append(dst, b[start:i]...)
			i++
			start = i
		default:
			inString = inString != (c == '"')
			i++
		}
	}
	return append(dst, b[start:]...)
}

// appendUnescaped appends s, the text between the quotes of a string, with its escapes decoded.
func appendUnescaped(dst, s []byte) []byte {
	for {
		i := bytes.IndexByte(s, '\\')
		if i < 0 {
			return append(dst, s...)
		}
		r, size := unescape(s[i:])
		dst = utf8.AppendRune(append(dst, s[:i]...), r)
		s = s[i+size:]
	}
}

// unescape decodes the escape sequence at the start of s. An unpaired surrogate becomes U+FFFD, as in jq.
func unescape(s []byte) (r rune, size int) {
	switch s[1] {
	case 'b':
		return '\b', 2
	case 'f':
		return '\f', 2
	case 'n':
		return '\n', 2
	case 'r':
		return '\r', 2
	case 't':
		return '\t', 2
	case 'u':
		if r = parseHex(s[2:6]); !utf16.IsSurrogate(r) {
			return r, 6
		}
		if len(s) >= 12 && s[6] == '\\' && s[7] == 'u' {
			if r = utf16.DecodeRune(r, parseHex(s[8:12])); r != utf8.RuneError {
				return r, 12
			}
		}
		return utf8.RuneError, 6
	}
	return rune(s[1]), 2
}

func parseHex(digits []byte) (r rune) {
	for _, c := range digits {
		// The low four bits are the value of a digit. A letter has bit 6 set, and needs 9 more.
		r = r<<4 | rune(c&15+c>>6*9)
	}
	return r
}

// isPlainASCII reports whether s is ASCII that needs no escaping.
func isPlainASCII(s []byte) bool {
	for ; len(s) >= 8; s = s[8:] {
		// Test eight bytes at a time. highBits has the high bit of each byte set, which detects non-ASCII bytes.
		if w := loadWord(s); nonPlainByteMask(w)|w&highBits != 0 {
			return false
		}
	}
	for _, c := range s {
		if c < ' ' || c == '"' || c == '\\' || c >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// appendQuotedPlain appends s as a JSON string. s must not need any escaping.
func appendQuotedPlain(dst, s []byte) []byte { return append(append(append(dst, '"'), s...), '"') }

// appendQuoted appends s, which must be valid UTF-8, as a JSON string in normal form.
func appendQuoted[S string | []byte](dst []byte, s S) []byte {
	return append(appendEscaped(append(dst, '"'), s), '"')
}

// appendQuotedBytes is appendQuoted with a fast path for plain ASCII.
func appendQuotedBytes(dst, s []byte) []byte {
	return append(appendEscapedBytes(append(dst, '"'), s), '"')
}

// appendEscapedBytes is appendEscaped with a fast path for plain ASCII.
func appendEscapedBytes(dst, s []byte) []byte {
	if isPlainASCII(s) {
		return append(dst, s...)
	}
	return appendEscaped(dst, s)
}

// appendEscaped appends s with JSON escapes for quotes, backslashes and control characters. It adds no quotes around s.
func appendEscaped[S string | []byte](dst []byte, s S) []byte {
	start := 0
	for i := range len(s) {
		if c := s[i]; c < ' ' || c == '"' || c == '\\' {
			dst = appendEscapeSequence(append(dst, s[start:i]...), c)
			start = i + 1
		}
	}
	return append(dst, s[start:]...)
}

func appendEscapeSequence(dst []byte, c byte) []byte {
	const digits = "0123456789abcdef"
	switch c {
	case '"', '\\':
		return append(dst, '\\', c)
	case '\b', '\t', '\n', '\f', '\r':
		// The bytes \b, \t, \n, \v, \f and \r are consecutive, and the string lists their escape letters in that order. The
		// space fills the position of \v, which JSON cannot escape with a letter.
		return append(dst, '\\', "btn fr"[c-'\b'])
	}
	return append(dst, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
}
