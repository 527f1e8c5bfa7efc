package parse

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// shownBytesMax is how much of a line an error quotes: enough to recognise it.
const shownBytesMax = 40

// ones and highs have the lowest and the highest bit of each byte of a word.
const ones, highs = 0x0101010101010101, 0x8080808080808080

// appendPlain appends the leading bytes of s that JSON takes as they are: ASCII from least up, but no quote or backslash.
// It may write to the capacity of dst beyond them.
func appendPlain(dst, s []byte, least byte) (out, rest []byte) {
	floor := ones * uint64(least)
	for ; len(s) > 8; s = s[8:] {
		// A subtraction sets the high bit of a byte that is too small. Its borrow only disturbs later bytes.
		w := binary.LittleEndian.Uint64(s)
		dst = binary.LittleEndian.AppendUint64(dst, w)
		if found := (w | (w - floor) | ((w ^ ones*'"') - ones) | ((w ^ ones*'\\') - ones)) & highs; found != 0 {
			n := bits.TrailingZeros64(found) / 8
			return dst[:len(dst)-8+n], s[n:]
		}
	}
	for len(s) > 0 && s[0] >= least && s[0] < utf8.RuneSelf && s[0] != '"' && s[0] != '\\' {
		dst, s = append(dst, s[0]), s[1:]
	}
	return dst, s
}

// appendString appends s as a JSON string. A byte that is not UTF-8 becomes U+FFFD, as in jq.
func appendString(dst, s []byte) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	for {
		if dst, s = appendPlain(dst, s, ' '); len(s) == 0 {
			return append(dst, '"')
		}
		r, size := utf8.DecodeRune(s)
		if i := strings.IndexByte("\"\\\n\r\t", s[0]); i >= 0 {
			dst = append(dst, '\\', `"\nrt`[i])
		} else if r < ' ' {
			dst = append(dst, '\\', 'u', '0', '0', hex[r>>4], hex[r&15])
		} else {
			dst = utf8.AppendRune(dst, r)
		}
		s = s[size:]
	}
}

// AppendNumber appends a decimal number in JSON's syntax, with all its digits. An empty text is null. The error names the field.
func AppendNumber(dst, text []byte, name string) ([]byte, error) {
	s := bytes.Trim(text, " \t")
	if len(s) == 0 {
		return append(dst, "null"...), nil
	}
	if s[0] == '-' {
		dst = append(dst, '-')
	}
	whole, s := cutDigits(skipSign(s))
	var fraction []byte
	if len(s) > 0 && s[0] == '.' {
		fraction, s = cutDigits(s[1:])
	}
	exponent := s
	if len(s) > 0 && (s[0] == 'e' || s[0] == 'E') {
		if digits, rest := cutDigits(skipSign(s[1:])); len(digits) > 0 {
			s = rest
		}
	}
	if len(s) > 0 || len(whole)+len(fraction) == 0 {
		return nil, fmt.Errorf("the field %s is %s, which is not a number", name, shown(text))
	}
	if whole = bytes.TrimLeft(whole, "0"); len(whole) == 0 {
		dst = append(dst, '0')
	}
	dst = append(dst, whole...)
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

// cutWord cuts s before its first blank.
func cutWord(s []byte) (word, rest []byte) {
	i := 0
	for i < len(s) && !isBlank(s[i]) {
		i++
	}
	return s[:i], s[i:]
}

// cutQuoted cuts a text in double quotes from the start of s, and resolves its escapes. It allocates only if there are
// any. rest is nil if s does not begin with a whole quoted text.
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

// unescape resolves the escapes that Apache, nginx, Go and JSON write. Any other backslash stays.
func unescape(s []byte) []byte {
	out := make([]byte, 0, len(s))
	for len(s) > 0 {
		size := 1
		if s[0] != '\\' || len(s) == 1 {
			out = append(out, s[0])
		} else if i := strings.IndexByte(`"\/abfnrtv`, s[1]); i >= 0 {
			out, size = append(out, "\"\\/\a\b\f\n\r\t\v"[i]), 2
		} else if r, ok := hexEscape(s, 'x', 2); ok {
			out, size = append(out, byte(r)), 4
		} else if r, ok := hexEscape(s, 'U', 8); ok {
			out, size = utf8.AppendRune(out, r), 10
		} else if r, ok := hexEscape(s, 'u', 4); ok {
			size = 6
			low, _ := hexEscape(s[6:], 'u', 4)
			if pair := utf16.DecodeRune(r, low); pair != utf8.RuneError {
				r, size = pair, 12
			}
			out = utf8.AppendRune(out, r)
		} else {
			out = append(out, '\\')
		}
		s = s[size:]
	}
	return out
}

// hexEscape reads a backslash, the letter and that many hexadecimal digits from the start of s.
func hexEscape(s []byte, letter byte, digits int) (rune, bool) {
	if len(s) < 2+digits || s[0] != '\\' || s[1] != letter {
		return 0, false
	}
	n, err := strconv.ParseUint(string(s[2:2+digits]), 16, 32)
	return rune(n), err == nil
}

// shown quotes the start of a text for an error.
func shown(text []byte) string {
	if len(text) > shownBytesMax {
		return strconv.Quote(string(text[:shownBytesMax])) + "…"
	}
	return strconv.Quote(string(text))
}

// begins is bytes.HasPrefix in a form that compiles to a few instructions for a constant prefix.
func begins(s []byte, prefix string) bool {
	return len(s) >= len(prefix) && string(s[:len(prefix)]) == prefix
}
