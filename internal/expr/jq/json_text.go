package jq

// This file has pure functions that traverse and rewrite JSON text without decoding it. The text must be valid:
// nothing here checks for errors. Output is in normal form, which is how jq -c prints JSON: without whitespace, and
// with only the escapes that JSON requires.

import (
	"encoding/binary"
	"math/bits"
	"unicode/utf8"

	"weir/internal/base/rawjson"
)

// skipString returns the offset after the string that starts at i.
func skipString(b []byte, i int) int {
	for i++; ; i++ {
		// Skip eight bytes at a time up to the next quote or backslash.
		for ; i+8 <= len(b); i += 8 {
			w := binary.LittleEndian.Uint64(b[i : i+8])
			// The mask has the high bit of the first quote, backslash, control or non-ASCII byte in the 8-byte word w.
			// Only non-ASCII bytes have that bit set in w itself, so "&^ w" excludes them. A valid string has no control bytes,
			// which leaves the quote and the backslash. The number of trailing zero bits, divided by 8, is the byte's index.
			if found := rawjson.NonPlainByteMask(w) &^ w; found != 0 {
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

// skipValue returns the offset after the value that starts at i. Unlike rawjson.ValueEnd, it relies on valid text,
// and is tuned for the short strings that filters mostly skip.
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
			// Advance to the next quote or backslash, or by all eight bytes if they have neither. Only non-ASCII bytes have
			// their high bit set in w itself, so "&^ w" excludes them.
			w := loadWord(b[i : i+8])
			n := bits.TrailingZeros64(rawjson.NonPlainByteMask(w)&^w) >> 3
			if i += n; n == 8 {
				continue
			}
		}
		switch c := b[i]; {
		case c == '\\' && (b[i+1] == 'u' || b[i+1] == '/'):
			r, size := rawjson.DecodeEscape(b[i:])
			if dst = append(dst, b[start:i]...); r < utf8.RuneSelf {
				dst = rawjson.Normal.AppendByte(dst, byte(r))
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

// isPlainASCII reports whether s is ASCII that needs no escaping.
func isPlainASCII(s []byte) bool { return rawjson.PlainLength(s) == len(s) }

// appendQuotedPlain appends s as a JSON string. s must not need any escaping.
func appendQuotedPlain(dst, s []byte) []byte { return append(append(append(dst, '"'), s...), '"') }

// appendQuoted appends s, which must be valid UTF-8, as a JSON string in normal form.
func appendQuoted(dst []byte, s string) []byte { return rawjson.Normal.AppendQuoted(dst, []byte(s)) }
