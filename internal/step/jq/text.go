package jq

// This file is pure. It walks and rewrites JSON that is known to be valid.

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"unicode/utf16"
	"unicode/utf8"
)

func blank(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' }

func skipBlanks(b []byte, i int) int {
	for i < len(b) && b[i] <= ' ' && blank(b[i]) {
		i++
	}
	return i
}

// skipString returns the end of the string that starts at i.
func skipString(b []byte, i int) int {
	for i++; ; i++ {
		for ; i+8 <= len(b); i += 8 {
			w := binary.LittleEndian.Uint64(b[i : i+8])
			if found := stops(w) &^ w; found != 0 {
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

// skipValue returns the end of the value that starts at i.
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

// skipSeparator passes the comma or colon at or behind i, and stays on a closing bracket.
func skipSeparator(b []byte, i int) int {
	for b[i] <= ' ' || b[i] == ',' || b[i] == ':' {
		i++
	}
	return i
}

// next returns the value behind offset i of an array or object, and its end. Offset 1 gives the first. In an object,
// names and values take turns. After the last there is no value.
func (v Value) next(i int) (Value, int) {
	if i = skipSeparator(v.text, i); i == len(v.text)-1 {
		return Value{}, i
	}
	end := skipValue(v.text, i)
	return v.part(i, end), end
}

// closed ends an array or object whose every part was written with a comma behind it.
func closed(b []byte, bracket byte) []byte {
	if b[len(b)-1] == ',' {
		b = b[:len(b)-1]
	}
	return append(b, bracket)
}

// appendNormal appends JSON without blanks, and with only those escapes that are needed.
func appendNormal(dst, b []byte) []byte {
	start, quoted := 0, false // b[start:i] is still to be copied
	for i := 0; i < len(b); {
		if quoted && i+8 <= len(b) {
			w := word(b[i : i+8])
			n := bits.TrailingZeros64(stops(w)&^w) >> 3
			if i += n; n == 8 {
				continue
			}
		}
		switch c := b[i]; {
		case c == '\\' && (b[i+1] == 'u' || b[i+1] == '/'):
			r, size := unescape(b[i:])
			if dst = append(dst, b[start:i]...); r < ' ' || r == '"' || r == '\\' {
				dst = appendEscape(dst, byte(r))
			} else {
				dst = utf8.AppendRune(dst, r)
			}
			i += size
			start = i
		case c == '\\':
			i += 2
		case c <= ' ' && !quoted:
			dst = append(dst, b[start:i]...)
			i++
			start = i
		default:
			quoted = quoted != (c == '"')
			i++
		}
	}
	return append(dst, b[start:]...)
}

// appendUnescaped appends the characters that the inside of a string stands for.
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

// unescape reads the escape at the start of s. Half a surrogate pair is U+FFFD, as in jq.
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
		if r = hex(s[2:6]); !utf16.IsSurrogate(r) {
			return r, 6
		}
		if len(s) >= 12 && s[6] == '\\' && s[7] == 'u' {
			if r = utf16.DecodeRune(r, hex(s[8:12])); r != utf8.RuneError {
				return r, 12
			}
		}
		return utf8.RuneError, 6
	}
	return rune(s[1]), 2
}

func hex(digits []byte) (r rune) {
	for _, c := range digits {
		r = r<<4 | rune(c&15+c>>6*9)
	}
	return r
}

// isPlain reports whether s is ASCII that needs no escapes.
func isPlain(s []byte) bool {
	for ; len(s) >= 8; s = s[8:] {
		if w := word(s); stops(w)|w&highs != 0 {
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

// appendPlain is appendQuoted for text that needs no escapes.
func appendPlain(dst, s []byte) []byte { return append(append(append(dst, '"'), s...), '"') }

// appendQuoted appends valid UTF-8 as a string in normal form.
func appendQuoted[S string | []byte](dst []byte, s S) []byte {
	return append(appendEscaped(append(dst, '"'), s), '"')
}

// appendString is a faster appendQuoted for bytes.
func appendString(dst, s []byte) []byte { return append(appendInside(append(dst, '"'), s), '"') }

// appendInside is a faster appendEscaped for bytes.
func appendInside(dst, s []byte) []byte {
	if isPlain(s) {
		return append(dst, s...)
	}
	return appendEscaped(dst, s)
}

// appendEscaped is appendQuoted without the quotes.
func appendEscaped[S string | []byte](dst []byte, s S) []byte {
	start := 0
	for i := range len(s) {
		if c := s[i]; c < ' ' || c == '"' || c == '\\' {
			dst = appendEscape(append(dst, s[start:i]...), c)
			start = i + 1
		}
	}
	return append(dst, s[start:]...)
}

func appendEscape(dst []byte, c byte) []byte {
	const digits = "0123456789abcdef"
	switch c {
	case '"', '\\':
		return append(dst, '\\', c)
	case '\b', '\t', '\n', '\f', '\r':
		return append(dst, '\\', "btn fr"[c-'\b'])
	}
	return append(dst, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
}
