package aggregate

import (
	"bytes"
	"slices"

	"weir/internal/step/jq"
)

// The rank of a JSON value is a text whose bytes compare as jq compares values. Equal values have the same rank, and no rank is a
// prefix of another. It has no control characters, so it can stand in a partial. It begins with a capital letter for the type:
//
//	number  the place of the point in two bytes, the digits, and an end; all inverted if the number is negative
//	string  its bytes, of which the lowest are escaped, and an end
//	array   the ranks of its items, and an end
//	object  the ranks of its sorted names, an end, and the ranks of their values
const (
	rankEnd    = ' '
	rankEscape = '!'
	rankLast   = '~'
)

// ranker has the memory for making ranks.
type ranker struct {
	members []member // of the objects that are open
	object  []byte
	x, y    []byte
}

// member says where the ranks of a name and of its value are.
type member struct{ name, value, end int }

// appendRank appends the rank of JSON without blanks.
func (r *ranker) appendRank(dst, text []byte) []byte {
	dst, _ = r.cutValue(dst, text)
	return dst
}

// cutValue appends the rank of the first value of text, and returns what follows that value.
func (r *ranker) cutValue(dst, text []byte) (out, rest []byte) {
	kind := jq.KindOf(text)
	dst = append(dst, 'A'+byte(kind))
	switch kind {
	case jq.String:
		return cutString(dst, text)
	case jq.Object:
		return r.cutObject(dst, text)
	case jq.Array:
		if bytes.HasPrefix(text, []byte("[]")) {
			text = text[1:]
		}
		for len(text) > 0 && text[0] != ']' {
			dst, text = r.cutValue(dst, text[1:])
		}
		return append(dst, rankEnd), skipByte(text)
	}
	end := 0
	for end < len(text) && text[end] != ',' && text[end] != ']' && text[end] != '}' {
		end++
	}
	if kind == jq.Number {
		dst = appendNumberRank(dst, text[:end])
	}
	return dst, text[end:]
}

func skipByte(text []byte) []byte { return text[min(1, len(text)):] }

func cutString(dst, text []byte) (out, rest []byte) {
	end, plain := 1, true
	for ; end < len(text) && text[end] != '"'; end++ {
		plain = plain && text[end] > rankEscape && text[end] != '\\'
		if text[end] == '\\' {
			end++
		}
	}
	if end >= len(text) {
		return dst, nil
	}
	if plain {
		return append(append(dst, text[1:end]...), rankEnd), text[end+1:]
	}
	for _, c := range unquote(text[:end+1]) {
		if c <= rankEscape {
			dst, c = append(dst, rankEscape), c+'A'
		}
		dst = append(dst, c)
	}
	return append(dst, rankEnd), text[end+1:]
}

func (r *ranker) cutObject(dst, text []byte) (out, rest []byte) {
	start, outer := len(dst), len(r.members)
	if bytes.HasPrefix(text, []byte("{}")) {
		text = text[1:]
	}
	for len(text) > 0 && text[0] != '}' {
		m := member{name: len(dst)}
		dst, text = r.cutValue(dst, text[1:])
		m.value = len(dst)
		dst, text = r.cutValue(dst, skipByte(text))
		m.end = len(dst)
		r.members = append(r.members, m)
	}
	byName := func(a, b member) int { return bytes.Compare(dst[a.name:a.value], dst[b.name:b.value]) }
	members := r.members[outer:]
	slices.Reverse(members) // Of members with one name, the last counts.
	slices.SortStableFunc(members, byName)
	members = slices.CompactFunc(members, func(a, b member) bool { return byName(a, b) == 0 })
	r.object = r.object[:0]
	for _, m := range members {
		r.object = append(r.object, dst[m.name:m.value]...)
	}
	r.object = append(r.object, rankEnd)
	for _, m := range members {
		r.object = append(r.object, dst[m.value:m.end]...)
	}
	r.members = r.members[:outer]
	return append(dst[:start], r.object...), skipByte(text)
}

// appendNumberRank gives numbers beyond 1e±4000 a fixed order too, but not that of their values.
func appendNumberRank(dst, text []byte) []byte {
	const pointMax, base = 4000, rankLast - rankEnd
	digits, point, negative, _ := splitNumber(make([]byte, 0, 32), text)
	if len(digits) == 0 {
		return append(dst, '=')
	}
	point = min(max(point, -pointMax), pointMax) + pointMax
	start := len(dst)
	dst = append(dst, '>', rankEnd+byte(point/base), rankEnd+byte(point%base))
	dst = append(append(dst, digits...), rankEnd)
	if negative {
		for i := start; i < len(dst); i++ {
			dst[i] = rankLast - (dst[i] - rankEnd)
		}
		dst[start] = '<'
	}
	return dst
}

// cutPair splits what top, min_by and max_by keep: the rank of a key, and a value as JSON.
func cutPair(pair []byte) (rank, value []byte) {
	i := bytes.IndexByte(pair, pairSeparator)
	return pair[:i], pair[i+1:]
}

// comparePairs compares by key, then by value, and then by the value's spelling. It returns 0 only for the same bytes.
func (r *ranker) comparePairs(a, b []byte) int {
	rankA, a := cutPair(a)
	rankB, b := cutPair(b)
	if order := bytes.Compare(rankA, rankB); order != 0 || bytes.Equal(a, b) {
		return order
	}
	r.x = append(r.appendRank(r.x[:0], a), a...)
	r.y = append(r.appendRank(r.y[:0], b), b...)
	return bytes.Compare(r.x, r.y)
}
