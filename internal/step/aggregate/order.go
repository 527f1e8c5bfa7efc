package aggregate

import (
	"bytes"
	"encoding/json"
)

// A sort key is a key in a form whose bytes compare as its values do. Each value becomes
//
//	RANK ORDER 0 JSON 0
//
// RANK is one byte for the type. ORDER decides among numbers and among strings, and has no zero byte. JSON is left out
// for a string without escapes, since it is ORDER in quotes.
const (
	nullRank byte = iota + 1
	falseRank
	trueRank
	negativeRank
	zeroRank
	positiveRank
	stringRank
	compositeRank // arrays and objects are in the order of their JSON
)

// appendSortKey appends the sort key of a partial's key, which must have that many values.
func appendSortKey(dst, key []byte, values int) (out []byte, ok bool) {
	if values == 0 {
		return dst, string(key) == noKey
	}
	escapes := bytes.IndexByte(key, '\\') >= 0
	for more := true; more; values-- {
		v := key
		end := bytes.IndexByte(key, separator)
		if more = end >= 0; more {
			v, key = key[:end], key[end+1:]
		}
		if len(v) == 0 {
			return nil, false
		}
		switch v[0] {
		case 'n':
			dst = append(dst, nullRank)
		case 'f':
			dst = append(dst, falseRank)
		case 't':
			dst = append(dst, trueRank)
		case '[', '{':
			dst = append(dst, compositeRank)
		case '"':
			if !isString(v) {
				return nil, false
			}
			dst = append(dst, stringRank)
			if !escapes || bytes.IndexByte(v, '\\') < 0 {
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
	return dst, values == 0
}

// cutSortKey appends the JSON of the first value of a sort key, and returns the other values.
func cutSortKey(dst, key []byte) (out, rest []byte) {
	order, key, _ := cutByte(key, 0)
	text, rest, _ := cutByte(key, 0)
	if len(text) == 0 && len(order) > 0 {
		return append(append(append(dst, '"'), order[1:]...), '"'), rest
	}
	return append(dst, text...), rest
}

func appendStringOrder(dst, text []byte) []byte {
	for _, c := range unquote(text) {
		if c <= 1 {
			dst, c = append(dst, 1), c+1
		}
		dst = append(dst, c)
	}
	return dst
}

// appendNumberOrder appends the rank, the place of the point in two bytes, and the digits. Of a negative number they are
// inverted. Numbers beyond 1e±8000 have a fixed order too, but not that of their values.
func appendNumberOrder(dst, text []byte) ([]byte, bool) {
	const pointMax = 8000
	digits, point, negative, ok := splitNumber(make([]byte, 0, 32), text)
	if len(digits) == 0 {
		return append(dst, zeroRank), ok
	}
	point = min(max(point, -pointMax), pointMax) + pointMax
	start := len(dst)
	dst = append(append(dst, positiveRank, 1+byte(point>>7), 1+byte(point&127)), digits...)
	if negative {
		for i := start; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
		dst[start] = negativeRank
		dst = append(dst, 0xff) // -1 comes after -1.5
	}
	return dst, true
}

func isString(text []byte) bool { return len(text) >= 2 && text[0] == '"' && text[len(text)-1] == '"' }

// unquote returns the bytes of a JSON string.
func unquote(text []byte) []byte {
	if bytes.IndexByte(text, '\\') >= 0 {
		var s string
		if json.Unmarshal(text, &s) == nil {
			return []byte(s)
		}
	}
	return text[1 : len(text)-1]
}

// compareStrings compares JSON strings by their code points. It returns 0 only for the same bytes.
func compareStrings(a, b []byte) int {
	if order := bytes.Compare(unquote(a), unquote(b)); order != 0 {
		return order
	}
	return bytes.Compare(a, b)
}

// cutByte is bytes.Cut for the short texts of keys and states, where a loop is faster than a call.
func cutByte(text []byte, c byte) (before, after []byte, found bool) {
	for i := range text {
		if text[i] == c {
			return text[:i], text[i+1:], true
		}
	}
	return text, nil, false
}
