package fieldpath

// How JSON text is read. Nothing here validates it: text that is no JSON ends the reading.

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// keyDepthMax is how deep a key is made canonical. It bounds the stack, and the passes over the text.
const keyDepthMax = 16

// members reads the members of an object, or the elements of an array.
type members struct {
	text        []byte
	at          int    // behind the last value
	name, value []byte // the name is without quotes and escapes
}

func membersOf(value []byte) members {
	if len(value) == 0 || value[0] != '{' && value[0] != '[' {
		return members{}
	}
	return members{text: value}
}

// Members yields the name and the JSON text of each member of an object, or each element of an array without a name.
func Members(object []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for m := membersOf(object); m.next() && yield(m.name, m.value); {
		}
	}
}

// FirstValue returns the value with which a text begins. It may be empty, or no valid JSON.
func FirstValue(text []byte) []byte { return text[:max(0, valueEnd(text, 0))] }

// next goes to the next member, and reports whether there is one.
func (m *members) next() bool {
	b := m.text
	i := skipBlanks(b, m.at)
	if i >= len(b) || i > 0 && b[i] != ',' {
		return false
	}
	if i = skipBlanks(b, i+1); b[0] == '{' {
		if i == len(b) || b[i] != '"' {
			return false
		}
		end := i + 1
		for end < len(b) && b[end] != '"' && b[end] != '\\' {
			end++
		}
		if end < len(b) && b[end] == '"' {
			m.name, end = b[i+1:end], end+1
		} else if end = stringEnd(b, i); end < 0 {
			return false
		} else {
			m.name = AppendUnquoted(nil, b[i:end])
		}
		if i = skipBlanks(b, end); i == len(b) || b[i] != ':' {
			return false
		}
		i = skipBlanks(b, i+1)
	}
	end := valueEnd(b, i)
	if end <= i {
		return false
	}
	m.value, m.at = b[i:end], end
	return true
}

func skipBlanks(b []byte, i int) int {
	for i < len(b) && b[i] <= ' ' && (b[i] == ' ' || b[i] == '\t' || b[i] == '\r' || b[i] == '\n') {
		i++
	}
	return i
}

// stringEnd returns the offset behind the string that begins at i; -1: it has no end.
func stringEnd(b []byte, i int) int {
	for {
		n := bytes.IndexByte(b[i+1:], '"')
		if n < 0 {
			return -1
		}
		i += n + 1
		before := i - 1
		for b[before] == '\\' {
			before--
		}
		if (i-before)%2 == 1 {
			return i + 1
		}
	}
}

// valueEnd returns the offset behind the value that begins at i. That of an object or array without an end is the end of b.
func valueEnd(b []byte, i int) int {
	switch {
	case i == len(b):
		return i
	case b[i] == '"':
		return stringEnd(b, i)
	case b[i] != '{' && b[i] != '[':
		for i < len(b) && b[i] > ' ' && b[i] != ',' && b[i] != '}' && b[i] != ']' {
			i++
		}
		return i
	}
	for depth := 0; i < len(b); i++ {
		switch b[i] {
		case '"':
			if i = stringEnd(b, i) - 1; i < 0 {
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

// AppendUnquoted appends a value that Find has returned: a string without its quotes and escapes, all else as it is written.
// Half of a surrogate pair becomes U+FFFD.
func AppendUnquoted(dst, value []byte) []byte {
	if len(value) < 2 || value[0] != '"' {
		return append(dst, value...)
	}
	for s := value[1 : len(value)-1]; ; {
		i := bytes.IndexByte(s, '\\')
		if i < 0 || i == len(s)-1 {
			return append(dst, s...)
		}
		dst, s = append(dst, s[:i]...), s[i:]
		r, size := rune(s[1]), 2
		if code, ok := codeOf(s); ok {
			r, size = code, 6
			if low, _ := codeOf(s[6:]); utf16.DecodeRune(r, low) != utf8.RuneError {
				r, size = utf16.DecodeRune(r, low), 12
			}
		} else if n := bytes.IndexByte([]byte("bfnrt"), s[1]); n >= 0 {
			r = rune("\b\f\n\r\t"[n])
		}
		dst, s = utf8.AppendRune(dst, r), s[size:]
	}
}

// codeOf reads the \uXXXX at the start of s.
func codeOf(s []byte) (rune, bool) {
	if len(s) < 6 || s[0] != '\\' || s[1] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(s[2:6]), 16, 16)
	return rune(n), err == nil
}

// AppendCanonicalKey appends a value that Find has returned, in a form that is the same for equal values: "A" and "\u0041", 1 and 1.0,
// and objects with their members in any order. Nodes of all versions hash these bytes, so they must not change.
func AppendCanonicalKey(dst, value []byte) []byte {
	if len(value) == 0 || value[0] == '"' {
		return AppendUnquoted(dst, value)
	}
	return appendCanonical(dst, value, keyDepthMax)
}

func appendCanonical(dst, value []byte, depth int) []byte {
	switch c := value[0]; {
	case c == '"':
		return appendQuoted(dst, string(AppendUnquoted(nil, value)))
	case c == '-' || c-'0' <= 9:
		return appendNumber(dst, value)
	case depth == 0 || c != '[' && c != '{':
		return append(dst, value...)
	case c == '[':
		dst = append(dst, '[')
		for m := membersOf(value); m.next(); {
			dst = append(appendCanonical(dst, m.value, depth-1), ',')
		}
		return append(bytes.TrimSuffix(dst, []byte(",")), ']')
	}
	byName := make(map[string][]byte)
	for m := membersOf(value); m.next(); {
		byName[string(m.name)] = m.value
	}
	dst = append(dst, '{')
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		dst = append(appendCanonical(append(appendQuoted(dst, name), ':'), byName[name], depth-1), ',')
	}
	return append(bytes.TrimSuffix(dst, []byte(",")), '}')
}

// appendNumber keeps all digits of an integer, and writes any other number as its float64, without an exponent.
func appendNumber(dst, text []byte) []byte {
	i := 1
	for i < len(text) && text[i]-'0' <= 9 {
		i++
	}
	if i == len(text) && string(text) != "-0" {
		return append(dst, text...)
	}
	f, _ := strconv.ParseFloat(string(text), 64) // out of range it is infinite, and what is no number is 0
	if f == 0 {
		return append(dst, '0')
	}
	return strconv.AppendFloat(dst, f, 'f', -1, 64)
}

// appendQuoted appends s as a string of JSON, with no more escapes than it needs.
func appendQuoted(dst []byte, s string) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	for _, c := range []byte(s) {
		if n := bytes.IndexByte([]byte("\"\\\b\f\n\r\t"), c); n >= 0 {
			dst = append(dst, '\\', `"\bfnrt`[n])
		} else if c < ' ' {
			dst = append(dst, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		} else {
			dst = append(dst, c)
		}
	}
	return append(dst, '"')
}
