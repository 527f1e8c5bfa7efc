package parse

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"strconv"
	"strings"
	"unicode/utf8"

	"weir/internal/base/rawjson"
)

// maxExcerptBytes is how much of a line an error message quotes: enough to recognize the line.
const maxExcerptBytes = 40

// lowBits and highBits have the lowest and the highest bit set in each byte of a 64-bit word.
const lowBits, highBits = 0x0101010101010101, 0x8080808080808080

// appendPlain copies the leading bytes of s that need no escaping in a JSON string: ASCII from minByte up, except
// for quotes and backslashes. It returns the remainder of s in rest.
//
// The parsers of all log formats write their strings through appendPlain, so it must be fast, and copies eight bytes at
// a time. It may therefore overwrite spare capacity of dst beyond the result.
func appendPlain(dst, s []byte, minByte byte) (out, rest []byte) {
	minByteInEach := lowBits * uint64(minByte)
	for ; len(s) > 8; s = s[8:] {
		// Test all eight bytes at once. The four terms below set the high bit of a byte that is not ASCII, is below minByte, is a
		// quote, or is a backslash. In the last two, the XOR turns that character into zero, and subtracting 1 underflows. A
		// borrow can wrongly mark later bytes, but only the first marked byte is used.
		w := binary.LittleEndian.Uint64(s)
		dst = binary.LittleEndian.AppendUint64(dst, w)
		if stopBits := (w | (w - minByteInEach) | ((w ^ lowBits*'"') - lowBits) | ((w ^ lowBits*'\\') - lowBits)) & highBits; stopBits != 0 {
			n := bits.TrailingZeros64(stopBits) / 8
			return dst[:len(dst)-8+n], s[n:]
		}
	}
	for len(s) > 0 && s[0] >= minByte && s[0] < utf8.RuneSelf && s[0] != '"' && s[0] != '\\' {
		dst, s = append(dst, s[0]), s[1:]
	}
	return dst, s
}

// AppendNumber appends the decimal number in text as a JSON number, and preserves all its digits. Empty text
// becomes null. name is the name of the field, for the error message.
func AppendNumber(dst, text []byte, name string) ([]byte, error) {
	s := bytes.Trim(text, " \t")
	if len(s) == 0 {
		return append(dst, "null"...), nil
	}
	if s[0] == '-' {
		dst = append(dst, '-')
	}
	intPart, s := cutDigits(skipSign(s))
	var fraction []byte
	if len(s) > 0 && s[0] == '.' {
		fraction, s = cutDigits(s[1:])
	}
	exponent := s // empty or a valid exponent, if the check below passes
	if len(s) > 0 && (s[0] == 'e' || s[0] == 'E') {
		if digits, rest := cutDigits(skipSign(s[1:])); len(digits) > 0 {
			s = rest
		}
	}
	if len(s) > 0 || len(intPart)+len(fraction) == 0 {
		return nil, fmt.Errorf("the field %s is %s, which is not a number", name, quoteExcerpt(text))
	}
	if intPart = bytes.TrimLeft(intPart, "0"); len(intPart) == 0 {
		dst = append(dst, '0')
	}
	dst = append(dst, intPart...)
	if len(fraction) > 0 {
		dst = append(append(dst, '.'), fraction...)
	}
	return append(dst, exponent...), nil
}

func skipSign(s []byte) []byte {
	if len(s) > 0 && (s[0] == '-' || s[0] == '+') {
		return s[1:]
	}
	return s
}

func cutDigits(s []byte) (digits, rest []byte) {
	i := 0
	for i < len(s) && s[i]-'0' <= 9 {
		i++
	}
	return s[:i], s[i:]
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' }

func skipBlanks(s []byte) []byte {
	for len(s) > 0 && isBlank(s[0]) {
		s = s[1:]
	}
	return s
}

// cutWord splits s before its first space or tab.
func cutWord(s []byte) (word, rest []byte) {
	i := 0
	for i < len(s) && !isBlank(s[i]) {
		i++
	}
	return s[:i], s[i:]
}

// cutQuoted splits a double-quoted string off the start of s, and returns its unescaped content. It allocates only
// if there are escapes. rest is nil if s does not start with a complete quoted string.
func cutQuoted(s []byte) (text, rest []byte) {
	if len(s) == 0 || s[0] != '"' {
		return nil, nil
	}
	for i, escaped := 1, false; i < len(s); i++ {
		switch {
		case s[i] == '\\':
			i, escaped = i+1, true
		case s[i] == '"' && escaped:
			return unescape(s[1:i]), s[i+1:]
		case s[i] == '"':
			return s[1:i], s[i+1:]
		}
	}
	return nil, nil
}

// unescape decodes the escape sequences that Apache, nginx, Go and JSON write. Any other backslash is literal. So are those of
// \xNN if their bytes are not UTF-8, as when a TLS handshake is logged as a request.
func unescape(s []byte) []byte {
	if text := decodeEscapes(s, true); utf8.Valid(text) {
		return text
	}
	return decodeEscapes(s, false)
}

func decodeEscapes(s []byte, decodesBytes bool) []byte {
	out := make([]byte, 0, len(s))
	for len(s) > 0 {
		size := 1
		if s[0] != '\\' || len(s) == 1 {
			out = append(out, s[0])
		} else if i := strings.IndexByte(`"\/abfnrtv`, s[1]); i >= 0 {
			out, size = append(out, "\"\\/\a\b\f\n\r\t\v"[i]), 2
		} else if r, ok := hexEscape(s, 'x', 2); ok && decodesBytes {
			out, size = append(out, byte(r)), 4
		} else if r, ok := hexEscape(s, 'U', 8); ok {
			out, size = utf8.AppendRune(out, r), 10
		} else if _, ok := rawjson.ParseUnicodeEscape(s); ok {
			r, escapeSize := rawjson.DecodeEscape(s) // also joins a surrogate pair
			out, size = utf8.AppendRune(out, r), escapeSize
		} else {
			out = append(out, '\\')
		}
		s = s[size:]
	}
	return out
}

// hexEscape decodes an escape sequence at the start of s that consists of a backslash, letter, and the given number
// of hexadecimal digits.
func hexEscape(s []byte, letter byte, digits int) (rune, bool) {
	if len(s) < 2+digits || s[0] != '\\' || s[1] != letter {
		return 0, false
	}
	n, err := strconv.ParseUint(string(s[2:2+digits]), 16, 32)
	return rune(n), err == nil
}

// quoteExcerpt quotes the start of text for an error message.
func quoteExcerpt(text []byte) string {
	if len(text) > maxExcerptBytes {
		return strconv.Quote(string(text[:maxExcerptBytes])) + "…"
	}
	return strconv.Quote(string(text))
}

// hasPrefix is bytes.HasPrefix in a form that compiles to a few instructions when prefix is a constant.
func hasPrefix(s []byte, prefix string) bool {
	return len(s) >= len(prefix) && string(s[:len(prefix)]) == prefix
}
