package docmerge

import (
	"bytes"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
)

// objectShape has the member names of the last object that was parsed. The rows of a file, and the responses to them, mostly
// have the same names. Checking a text against the shape validates it too, and unlike parsing allocates nothing.
// The zero value matches no text.
type objectShape struct {
	members []jsonMember // without their values

	// These are offsets in the last text that has matched.
	spaces []int    // of the spaces between its tokens
	values [][2]int // of the start and the end of each member's value
}

// Reset makes the shape match no text.
func (s *objectShape) Reset() {
	clear(s.members) // The names are parts of a copy of the entire object.
	s.members = s.members[:0]
}

// Adopt takes the names of o.
func (s *objectShape) Adopt(o *jsonObject) {
	s.Reset()
	for _, m := range o.members {
		s.members = append(s.members, jsonMember{key: m.key, rawName: m.rawName})
	}
}

// Matches reports whether text is one line with a valid object that has exactly these names, in the same order and spelling.
// A comma or a colon may be followed by one space, as in the output of Python's json.dumps.
func (s *objectShape) Matches(text []byte) bool {
	s.spaces, s.values = s.spaces[:0], s.values[:0]
	pos, separator := 0, byte('{')
	for i := range s.members {
		name := s.members[i].rawName
		pos = s.skip(text, pos, separator)
		if pos < 0 || string(text[pos:min(pos+len(name), len(text))]) != name {
			return false
		}
		pos = s.skip(text, pos+len(name), ':')
		if pos < 0 {
			return false
		}
		size := singleLineValueLength(text[pos:])
		if size == 0 {
			return false
		}
		s.values = append(s.values, [2]int{pos, pos + size})
		pos, separator = pos+size, ','
	}
	return pos > 0 && pos == len(text)-1 && text[pos] == '}'
}

// skip returns the offset after the separator at pos and a space that follows it, or -1 if there is no such separator.
func (s *objectShape) skip(text []byte, pos int, separator byte) int {
	if pos+1 >= len(text) || text[pos] != separator {
		return -1
	}
	if text[pos+1] != ' ' {
		return pos + 1
	}
	s.spaces = append(s.spaces, pos+1)
	return pos + 2
}

// IsCompact reports whether the last text that has matched is what jsonObject.Encode would return.
func (s *objectShape) IsCompact() bool { return len(s.spaces) == 0 }

// AppendCompact appends the text that has just matched, without the spaces between its tokens.
func (s *objectShape) AppendCompact(dst, text []byte) []byte {
	from := 0
	for _, space := range s.spaces {
		dst, from = append(dst, text[from:space]...), space+1
	}
	return append(dst, text[from:]...)
}

// AppendValue is jsonObject.AppendValue for the text that has just matched.
func (s *objectShape) AppendValue(dst, text []byte, key string) []byte {
	for i := range s.members {
		if s.members[i].key == key {
			return append(dst, text[s.values[i][0]:s.values[i][1]]...)
		}
	}
	return append(dst, "null"...)
}

// singleLineValueLength returns the length of the JSON value at the start of text, or 0 if it is invalid or has a line break.
func singleLineValueLength(text []byte) int {
	if size := rawjson.ScalarLength(text); size > 0 {
		return size
	}
	if value := rawjson.FirstValue(text); jsonl.Valid(value) && !hasLineBreak(value) {
		return len(value)
	}
	return 0
}

func hasLineBreak(text []byte) bool {
	return bytes.IndexByte(text, '\n') >= 0 || bytes.IndexByte(text, '\r') >= 0
}
