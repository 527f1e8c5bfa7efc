// Package rawjson works on JSON text without decoding it. It finds where values end (scan.go), recognizes valid scalars
// (scalar.go), and escapes and unescapes strings (escape.go, unescape.go).
//
// All functions are pure, and safe on malformed text. Only those in scalar.go validate it.
package rawjson

import "bytes"

// LowBits and HighBits have the lowest and the highest bit set in each byte of a 64-bit word. They serve code that tests
// eight bytes at a time.
const LowBits, HighBits = 0x0101010101010101, 0x8080808080808080

// NonPlainByteMask sets the high bit of the first byte in the little-endian word w that is not plain text: a quote, a
// backslash, a control character or a non-ASCII byte. The bits of later bytes are meaningless.
//
// The expression relies on subtractions that wrap around, and so set a byte's high bit. XOR with 2 maps the quote to 0x20,
// next to the control characters, so subtracting 0x21 finds both. XOR with a backslash maps the backslash to 0, which
// subtracting 1 finds. A non-ASCII byte keeps its high bit in at least one of the two results.
func NonPlainByteMask(w uint64) uint64 {
	return (((w ^ 2*LowBits) - 0x21*LowBits) | ((w ^ '\\'*LowBits) - LowBits)) & HighBits
}

// IsWhitespace reports whether c is white space in JSON.
func IsWhitespace(c byte) bool { return c <= ' ' && (c == ' ' || c == '\t' || c == '\r' || c == '\n') }

// SkipWhitespace returns the offset of the first byte from i on that is not white space, or len(b).
func SkipWhitespace(b []byte, i int) int {
	for i < len(b) && IsWhitespace(b[i]) {
		i++
	}
	return i
}

// StringEnd returns the offset just after the string whose opening quote is at i, or -1 if the string is unterminated.
func StringEnd(b []byte, i int) int {
	for {
		n := bytes.IndexByte(b[i+1:], '"')
		if n < 0 {
			return -1
		}
		i += n + 1
		lastNonBackslash := i - 1
		for b[lastNonBackslash] == '\\' {
			lastNonBackslash--
		}
		// The quote ends the string if an even number of backslashes precedes it. That number is i-lastNonBackslash-1.
		if (i-lastNonBackslash)%2 == 1 {
			return i + 1
		}
	}
}

// ValueEnd returns the offset just after the value that begins at i. It returns len(b) for an unterminated object or
// array, and -1 for an unterminated string.
func ValueEnd(b []byte, i int) int {
	switch {
	case i == len(b):
		return i
	case b[i] == '"':
		return StringEnd(b, i)
	case b[i] != '{' && b[i] != '[':
		for i < len(b) && b[i] > ' ' && b[i] != ',' && b[i] != '}' && b[i] != ']' {
			i++
		}
		return i
	}
	for depth := 0; i < len(b); i++ {
		switch b[i] {
		case '"':
			if i = StringEnd(b, i) - 1; i < 0 {
				return len(b)
			}
		case '{', '[':
			depth++
		case '}', ']':
			if depth--; depth == 0 {
				return i + 1
			}
		}
	}
	return i
}

// FirstValue returns the text of the JSON value with which text starts, without whatever follows it. If text is
// malformed, the result may be empty or invalid JSON.
func FirstValue(text []byte) []byte { return text[:max(0, ValueEnd(text, 0))] }
