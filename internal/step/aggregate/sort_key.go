package aggregate

import (
	"bytes"
	"encoding/json"
)

// An aggregate emits one row for each group of lines, in the order of the group keys. A group key consists of the JSON
// values by which the lines are grouped. To sort and merge groups by plain byte comparison, a group key is converted to a
// sort key, whose bytes compare as the values do. Each value is encoded as three fields and two zero bytes:
//
//	TAG RANK 0 JSON 0
//
// TAG is one of the constants below, and orders the types. RANK is a byte string that orders numbers among numbers and
// strings among strings, and contains no zero byte. JSON is the original value, which is needed to print the row. It is
// omitted for a string without escapes, where it would be just RANK in quotes.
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

// appendSortKey appends the sort key for groupKey, whose JSON values are joined by fieldSeparator. It reports false
// unless groupKey consists of exactly numValues well-formed values.
func appendSortKey(dst, groupKey []byte, numValues int) (out []byte, ok bool) {
	if numValues == 0 {
		return dst, string(groupKey) == noKey // noKey is the placeholder for an aggregate without grouping keys
	}
	hasEscapes := bytes.IndexByte(groupKey, '\\') >= 0
	for more := true; more; numValues-- {
		v := groupKey
		end := bytes.IndexByte(groupKey, fieldSeparator)
		if more = end >= 0; more {
			v, groupKey = groupKey[:end], groupKey[end+1:]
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
			dst = appendStringRank(dst, v)
		default:
			if dst, ok = appendNumberRank(dst, v); !ok {
				return nil, false
			}
		}
		dst = append(append(append(dst, 0), v...), 0)
	}
	return dst, numValues == 0
}

// decodeSortKeyValue appends the JSON of the first value in a sort key to dst, and returns the rest of the sort key.
func decodeSortKeyValue(dst, sortKey []byte) (out, rest []byte) {
	tagAndRank, sortKey, _ := cutByte(sortKey, 0)
	text, rest, _ := cutByte(sortKey, 0)
	if len(text) == 0 && len(tagAndRank) > 0 { // a string whose JSON was omitted
		return append(append(append(dst, '"'), tagAndRank[1:]...), '"'), rest
	}
	return append(dst, text...), rest
}

// appendStringRank appends the RANK of a JSON string, which is its decoded bytes. To avoid zero bytes and still keep the
// order, the byte 0 is written as the two bytes 1 1, and the byte 1 as 1 2.
func appendStringRank(dst, text []byte) []byte {
	for _, c := range unquote(text) {
		if c <= 1 {
			dst, c = append(dst, 1), c+1
		}
		dst = append(dst, c)
	}
	return dst
}

// appendNumberRank appends the TAG and RANK of a number. With the number written as 0.digits × 10^point, RANK is the
// exponent point in two bytes, followed by the digits. For a negative number these bytes are inverted, which reverses
// their order. Numbers beyond 1e±8000 are ordered deterministically, but not by value.
func appendNumberRank(dst, text []byte) ([]byte, bool) {
	const maxPoint = 8000
	digits, point, negative, ok := splitNumber(make([]byte, 0, 32), text)
	if len(digits) == 0 {
		return append(dst, zeroTag), ok
	}
	point = min(max(point, -maxPoint), maxPoint) + maxPoint
	start := len(dst)
	// Each of the exponent's two bytes holds 7 bits, plus 1, so that it is never zero, even if it is inverted.
	dst = append(append(dst, positiveTag, 1+byte(point>>7), 1+byte(point&127)), digits...)
	if negative {
		for i := start; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
		dst[start] = negativeTag
		// A prefix would sort first, but -1 must sort after -1.5, so end with a byte that is greater than any inverted digit.
		dst = append(dst, 0xff)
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

// compareStrings compares JSON strings by their code points. Two spellings of the same string, such as "a" and "\u0061",
// are ordered by their JSON text.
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
