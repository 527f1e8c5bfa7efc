package aggregate

import (
	"bytes"
	"slices"

	"weir/internal/expr/jq"
)

// A collation key is an encoding of a JSON value whose bytes compare the way jq compares values. The aggregate functions
// `top`, `min_by`, `max_by`, `distinct` and `collect` use collation keys to compare values without parsing them again.
//
// Equal values have the same key, and no key is a prefix of another. A key contains no control characters, because those
// separate the fields of an aggregate's intermediate result, in which keys are embedded. A key starts with a capital
// letter for the type, followed by:
//
//	number  the position of the decimal point in two bytes, the digits, and a terminator; all inverted if negative
//	string  its bytes, with the lowest byte values escaped, and a terminator
//	array   the collation keys of its elements, and a terminator
//	object  the collation keys of its sorted member names, a terminator, and the collation keys of their values
const (
	collationTerminator = ' ' // ends a number, a string, an array or a list of member names
	collationEscape     = '!' // precedes an escaped byte of a string
	collationMaxByte    = '~' // the greatest byte in a number's key
)

// collator builds collation keys. It holds reusable buffers.
type collator struct {
	members           []memberOffsets // a stack with the members of all objects that are being encoded
	objectBuf         []byte
	leftKey, rightKey []byte
}

// memberOffsets locates the encoded name and the encoded value of an object member in the output buffer.
type memberOffsets struct{ nameStart, valueStart, end int }

// appendCollationKey appends the collation key of compact JSON, which has no white space between tokens.
func (c *collator) appendCollationKey(dst, text []byte) []byte {
	dst, _ = c.encodeValue(dst, text)
	return dst
}

// encodeValue appends the collation key of the first value in text, and returns the text after that value.
func (c *collator) encodeValue(dst, text []byte) (out, rest []byte) {
	kind := jq.KindOf(text)
	dst = append(dst, 'A'+byte(kind))
	switch kind {
	case jq.String:
		return encodeString(dst, text)
	case jq.Object:
		return c.encodeObject(dst, text)
	case jq.Array:
		if bytes.HasPrefix(text, []byte("[]")) {
			text = text[1:]
		}
		for len(text) > 0 && text[0] != ']' {
			dst, text = c.encodeValue(dst, text[1:])
		}
		return append(dst, collationTerminator), skipDelimiter(text)
	}
	end := 0
	for end < len(text) && text[end] != ',' && text[end] != ']' && text[end] != '}' {
		end++
	}
	if kind == jq.Number {
		dst = appendNumberCollationKey(dst, text[:end])
	}
	return dst, text[end:]
}

func skipDelimiter(text []byte) []byte { return text[min(1, len(text)):] }

func encodeString(dst, text []byte) (out, rest []byte) {
	end, needsNoEscaping := 1, true
	for ; end < len(text) && text[end] != '"'; end++ {
		needsNoEscaping = needsNoEscaping && text[end] > collationEscape && text[end] != '\\'
		if text[end] == '\\' {
			end++
		}
	}
	if end >= len(text) {
		return dst, nil
	}
	if needsNoEscaping {
		return append(append(dst, text[1:end]...), collationTerminator), text[end+1:]
	}
	for _, c := range unquote(text[:end+1]) {
		if c <= collationEscape {
			dst, c = append(dst, collationEscape), c+'A' // adding 'A' makes the byte printable, and preserves the order
		}
		dst = append(dst, c)
	}
	return append(dst, collationTerminator), text[end+1:]
}

func (c *collator) encodeObject(dst, text []byte) (out, rest []byte) {
	start, stackBase := len(dst), len(c.members)
	if bytes.HasPrefix(text, []byte("{}")) {
		text = text[1:]
	}
	for len(text) > 0 && text[0] != '}' {
		m := memberOffsets{nameStart: len(dst)}
		dst, text = c.encodeValue(dst, text[1:])
		m.valueStart = len(dst)
		dst, text = c.encodeValue(dst, skipDelimiter(text))
		m.end = len(dst)
		c.members = append(c.members, m)
	}
	byName := func(a, b memberOffsets) int {
		return bytes.Compare(dst[a.nameStart:a.valueStart], dst[b.nameStart:b.valueStart])
	}
	members := c.members[stackBase:]
	slices.Reverse(members) // If a name occurs more than once, the last member wins.
	slices.SortStableFunc(members, byName)
	members = slices.CompactFunc(members, func(a, b memberOffsets) bool { return byName(a, b) == 0 })
	c.objectBuf = c.objectBuf[:0]
	for _, m := range members {
		c.objectBuf = append(c.objectBuf, dst[m.nameStart:m.valueStart]...)
	}
	c.objectBuf = append(c.objectBuf, collationTerminator)
	for _, m := range members {
		c.objectBuf = append(c.objectBuf, dst[m.valueStart:m.end]...)
	}
	c.members = c.members[:stackBase]
	return append(dst[:start], c.objectBuf...), skipDelimiter(text)
}

// appendNumberCollationKey appends the part of a number's key that follows the type letter. That part starts with '<',
// '=' or '>' for a negative number, zero or a positive number. Numbers beyond 1e±4000 are ordered deterministically, but
// not by value.
func appendNumberCollationKey(dst, text []byte) []byte {
	const maxKeyExponent, exponentBase = 4000, collationMaxByte - collationTerminator
	digits, exponent, negative, _ := splitNumber(make([]byte, 0, 32), text)
	if len(digits) == 0 {
		return append(dst, '=')
	}
	exponent = min(max(exponent, -maxKeyExponent), maxKeyExponent) + maxKeyExponent
	start := len(dst)
	// Write the exponent, which was shifted to be non-negative, as two printable digits in base exponentBase.
	dst = append(dst, '>', collationTerminator+byte(exponent/exponentBase), collationTerminator+byte(exponent%exponentBase))
	dst = append(append(dst, digits...), collationTerminator)
	if negative {
		for i := start; i < len(dst); i++ {
			dst[i] = collationMaxByte - (dst[i] - collationTerminator)
		}
		dst[start] = '<'
	}
	return dst
}

// splitPair splits a pair into its two parts. `top`, `min_by` and `max_by` store a pair for each JSON value that they
// retain: the collation key of what the value is ranked by, then pairSeparator, and then the value itself.
func splitPair(pair []byte) (collationKey, value []byte) {
	i := bytes.IndexByte(pair, pairSeparator)
	return pair[:i], pair[i+1:]
}

// comparePairs orders pairs by their stored collation keys. It breaks a tie by comparing the values as jq does, and then
// by their text, which tells 1 from 1.0. It therefore returns 0 only for identical bytes.
func (c *collator) comparePairs(a, b []byte) int {
	keyA, a := splitPair(a)
	keyB, b := splitPair(b)
	if order := bytes.Compare(keyA, keyB); order != 0 || bytes.Equal(a, b) {
		return order
	}
	c.leftKey = append(c.appendCollationKey(c.leftKey[:0], a), a...)
	c.rightKey = append(c.appendCollationKey(c.rightKey[:0], b), b...)
	return bytes.Compare(c.leftKey, c.rightKey)
}
