package docbuffer

import "slices"

// JSON text has null for NaN, and a string for an infinity. A sink that gets such text may still have columns that can hold
// those numbers, so its records keep the lines from which the text was made.

// conversion is what a record was before it became text.
type conversion struct {
	lines   [][]byte // with references, one for each line of the text
	buffers *Set
}

// AfterConversion returns the Buffers of a record whose lines, which refer to s, have become text. The result has no buffers, and
// only serves BeforeConversion. It is nil unless s has a typed value, NaN or an infinity.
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
