package fieldpath

// This file scans JSON text in place, so that a field of a record can be found without decoding the record. Nothing
// here validates its input: scanning simply stops at text that is not JSON. The file also defines the canonical form
// of a value that serves as a record's key, for example to route or group the record.

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"strconv"

	"weir/internal/base/rawjson"
)

// maxCanonicalDepth is the nesting depth down to which AppendCanonicalKey normalizes a value. Each level recurses and
// scans its text again, so this bounds both the stack and the running time.
const maxCanonicalDepth = 16

// memberScanner iterates over the members of an object, or the elements of an array.
type memberScanner struct {
	text        []byte
	offset      int    // index in text just after the current value
	name, value []byte // the current member; name is unquoted and unescaped
}

func newMemberScanner(value []byte) memberScanner {
	if len(value) == 0 || value[0] != '{' && value[0] != '[' {
		return memberScanner{}
	}
	return memberScanner{text: value}
}

// Members yields the name and the JSON text of each member of an object. For an array, it yields each element with a
// nil name.
func Members(object []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for m := newMemberScanner(object); m.next() && yield(m.name, m.value); {
		}
	}
}

// next advances to the next member, and reports whether there is one.
func (m *memberScanner) next() bool {
	b := m.text
	i := rawjson.SkipWhitespace(b, m.offset)
	if i >= len(b) || i > 0 && b[i] != ',' { // At offset 0 is the opening bracket. Later members follow a comma.
		return false
	}
	if i = rawjson.SkipWhitespace(b, i+1); b[0] == '{' {
		if i == len(b) || b[i] != '"' {
			return false
		}
		end := i + 1
		for end < len(b) && b[end] != '"' && b[end] != '\\' {
			end++
		}
		if end < len(b) && b[end] == '"' {
			m.name, end = b[i+1:end], end+1
		} else if end = rawjson.StringEnd(b, i); end < 0 {
			return false
		} else {
			m.name = AppendUnquoted(nil, b[i:end])
		}
		if i = rawjson.SkipWhitespace(b, end); i == len(b) || b[i] != ':' {
			return false
		}
		i = rawjson.SkipWhitespace(b, i+1)
	}
	end := rawjson.ValueEnd(b, i)
	if end <= i {
		return false
	}
	m.value, m.offset = b[i:end], end
	return true
}

// AppendUnquoted appends the JSON value as plain text. A string loses its quotes and escapes, and an unpaired surrogate
// in it becomes U+FFFD. Any other value is appended as written.
func AppendUnquoted(dst, value []byte) []byte {
	if len(value) < 2 || value[0] != '"' {
		return append(dst, value...)
	}
	return rawjson.AppendUnescaped(dst, value[1:len(value)-1])
}

// AppendCanonicalKey appends the JSON value in a form that is identical for equal values: "A" and "\u0041", 1 and 1.0, or
// objects whose members differ only in order. If the value itself is a string, it is appended without quotes.
//
// The hash of these bytes decides which node gets a record. Nodes of different releases must agree on that, so the form
// must never change.
func AppendCanonicalKey(dst, value []byte) []byte {
	if len(value) == 0 || value[0] == '"' {
		return AppendUnquoted(dst, value)
	}
	return appendCanonical(dst, value, maxCanonicalDepth)
}

// appendCanonical appends value as compact JSON with sorted members. Objects and arrays that are nested more than
// depth levels deep are appended as written.
func appendCanonical(dst, value []byte, depth int) []byte {
	switch c := value[0]; {
	case c == '"':
		return rawjson.Normal.AppendQuoted(dst, AppendUnquoted(nil, value))
	case c == '-' || c-'0' <= 9: // A minus sign or a digit. For bytes below '0', the subtraction wraps around.
		return appendNumber(dst, value)
	case depth == 0 || c != '[' && c != '{':
		return append(dst, value...)
	case c == '[':
		dst = append(dst, '[')
		for m := newMemberScanner(value); m.next(); {
			dst = append(appendCanonical(dst, m.value, depth-1), ',')
		}
		return append(bytes.TrimSuffix(dst, []byte(",")), ']')
	}
	byName := make(map[string][]byte)
	for m := newMemberScanner(value); m.next(); {
		byName[string(m.name)] = m.value
	}
	dst = append(dst, '{')
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		dst = append(rawjson.Normal.AppendQuoted(dst, []byte(name)), ':')
		dst = append(appendCanonical(dst, byName[name], depth-1), ',')
	}
	return append(bytes.TrimSuffix(dst, []byte(",")), '}')
}

// appendNumber appends an integer with all its digits, and any other number as its float64 value without an exponent.
func appendNumber(dst, text []byte) []byte {
	i := 1
	for i < len(text) && text[i]-'0' <= 9 {
		i++
	}
	if i == len(text) && string(text) != "-0" {
		return append(dst, text...)
	}
	f, _ := strconv.ParseFloat(string(text), 64) // On error, f is infinite (out of range) or 0 (not a number).
	if f == 0 {
		return append(dst, '0')
	}
	return strconv.AppendFloat(dst, f, 'f', -1, 64)
}
