package aggregate

import (
	"bytes"
	"encoding/json"
)

// Rows are emitted in the order of their group keys. To sort and merge groups by plain byte comparison, a group key is
// converted to a sort key, whose bytes compare as the values do. Each value of the key is encoded as
//
//	TAG ORDER 0 JSON 0
//
// TAG is one of the constants below, and orders the types. ORDER orders numbers among numbers and strings among
// strings, and contains no zero byte. JSON is the original value, which is needed to print the row. It is omitted for a
// string without escapes, where it would be just ORDER in quotes.
const (
	nullTag byte = iota + 1
	falseTag
	trueTag
	negativeTag
	zeroTag
	positiveTag
	stringTag
	compositeTag // arrays and objects, which are ordered by their JSON text
)

// appendSortKey appends the sort key for a group key, which consists of the JSON values of the grouping fields, joined by
// fieldSeparator. It reports false unless key consists of exactly numValues well-formed values.
func appendSortKey(dst, key []byte, numValues int) (out []byte, ok bool) {
	if numValues == 0 {
		return dst, string(key) == noKey // noKey is the placeholder for an aggregate without grouping keys
	}
	hasEscapes := bytes.IndexByte(key, '\\') >= 0
	for more := true; more; numValues-- {
		v := key
		end := bytes.IndexByte(key, fieldSeparator)
		if more = end >= 0; more {
			v, key = key[:end], key[end+1:]
		}
		if len(v) == 0 {
			return nil, false
		}
		switch v[0] {
		case 'n':
			dst = append(dst, nullTag)
		case 'f':
			dst = append(dst, falseTag)
		case 't':
			dst = append(dst, trueTag)
		case '[', '{':
			dst = append(dst, compositeTag)
		case '"':
			if !isString(v) {
				return nil, false
			}
			dst = append(dst, stringTag)
			if !hasEscapes || bytes.IndexByte(v, '\\') < 0 {
				dst = append(append(dst, v[1:len(v)-1]...), 0, 0)
				continue
			}
			dst = appendStringOrder(dst, v)
		default:
			if dst, ok = appendNumberOrder(dst, v); !ok {
				return nil, false
			}
		}
		dst = append(append(append(dst, 0), v...), 0)
	}
	return dst, numValues == 0
}

// decodeSortKeyValue appends the JSON of the first value in a sort key to dst, and returns the rest of the sort key.
func decodeSortKeyValue(dst, key []byte) (out, rest []byte) {
	order, key, _ := cutByte(key, 0)
	text, rest, _ := cutByte(key, 0)
	if len(text) == 0 && len(order) > 0 {
		return append(append(append(dst, '"'), order[1:]...), '"'), rest
	}
	return append(dst, text...), rest
}

// appendStringOrder appends the ORDER of a JSON string: its decoded bytes, with 0 and 1 escaped as two bytes.
func appendStringOrder(dst, text []byte) []byte {
	for _, c := range unquote(text) {
		if c <= 1 {
			dst, c = append(dst, 1), c+1
		}
		dst = append(dst, c)
	}
	return dst
}

// appendNumberOrder appends the TAG and ORDER of a number. ORDER is the position of the decimal point in two bytes,
// followed by the digits, all inverted for a negative number. Numbers beyond 1e±8000 are ordered deterministically, but
// not by value.
func appendNumberOrder(dst, text []byte) ([]byte, bool) {
	const maxPoint = 8000
	digits, point, negative, ok := splitNumber(make([]byte, 0, 32), text)
	if len(digits) == 0 {
		return append(dst, zeroTag), ok
	}
	point = min(max(point, -maxPoint), maxPoint) + maxPoint
	start := len(dst)
	dst = append(append(dst, positiveTag, 1+byte(point>>7), 1+byte(point&127)), digits...)
	if negative {
		for i := start; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
		dst[start] = negativeTag
		dst = append(dst, 0xff) // so that -1 sorts after -1.5
	}
	return dst, true
}

func isString(text []byte) bool { return len(text) >= 2 && text[0] == '"' && text[len(text)-1] == '"' }

// unquote returns the decoded bytes of a JSON string.
func unquote(text []byte) []byte {
	if bytes.IndexByte(text, '\\') >= 0 {
		var s string
		if json.Unmarshal(text, &s) == nil {
			return []byte(s)
		}
	}
	return text[1 : len(text)-1]
}

// compareStrings compares JSON strings by their code points. It returns 0 only if their encodings are identical.
func compareStrings(a, b []byte) int {
	if order := bytes.Compare(unquote(a), unquote(b)); order != 0 {
		return order
	}
	return bytes.Compare(a, b)
}

// cutByte is like bytes.Cut. Its inputs are so short that an inline loop is faster than the call.
func cutByte(text []byte, c byte) (before, after []byte, found bool) {
	for i := range text {
		if text[i] == c {
			return text[:i], text[i+1:], true
		}
	}
	return text, nil, false
}
