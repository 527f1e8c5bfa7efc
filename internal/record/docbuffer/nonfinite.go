package docbuffer

import (
	"math"
	"slices"
)

// JSON text has null for NaN, and a string for an infinity. A sink that gets such text may still have columns that can hold
// those numbers, so its records keep the lines from which the text was made.

// conversion is what a record was before it became text.
type conversion struct {
	lines   [][]byte // with references, one for each line of the text
	buffers *Set
}

// AfterConversion returns the Buffers of a record whose lines, which refer to s, have become text. The result has no buffers, and
// only serves BeforeConversion and NonFiniteAt. It is nil unless s has a typed value, NaN or an infinity.
func (s *Set) AfterConversion(lines [][]byte) *Set {
	if !slices.ContainsFunc(s.buffers, func(b Buffer) bool { return b.Kind == Number || b.Kind == Typed }) {
		return nil
	}
	return &Set{converted: &conversion{lines, s}}
}

// BeforeConversion returns a line of such a record with its references, and the buffers for them. Both are nil for any other record.
func (s *Set) BeforeConversion(line int) ([]byte, *Set) {
	if s == nil || s.converted == nil || line >= len(s.converted.lines) {
		return nil, nil
	}
	return s.converted.lines[line], s.converted.buffers
}

// NonFiniteAt returns the NaN or infinity that a field of a line had before its conversion. find returns the field's value in a line.
func (s *Set) NonFiniteAt(line int, find func(line []byte) []byte) (_ float64, ok bool) {
	text, buffers := s.BeforeConversion(line)
	if buffers == nil {
		return 0, false
	}
	b := buffers.Lookup(find(text))
	if b == nil || b.Kind != Number {
		return 0, false
	}
	return math.Float64frombits(decodeUint(b.Data)), true
}
