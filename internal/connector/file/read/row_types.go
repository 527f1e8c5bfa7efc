package read

// This file implements text.TypedSource.

import (
	"math"

	"weir/internal/connector/text"
	"weir/internal/record/rowtype"
)

// recordRowType stores the type of the file that is being read, which may be closed before its last rows are consumed.
func (s *multiFileSource) recordRowType() {
	if !text.MarksTypes(s.tap.Config) || s.file.RowType() == nil {
		return
	}
	if s.rowTypes == nil {
		s.rowTypes = make(map[int]*rowtype.Row)
	}
	s.rowTypes[s.readIndex] = s.file.RowType()
}

// AppendRowTypes implements text.TypedSource.
func (s *multiFileSource) AppendRowTypes(spans []rowtype.Span) []rowtype.Span {
	if len(s.rowTypes) == 0 {
		return spans
	}
	s.Location() // Called for its side effect: it moves pos out of finished files.
	consumed := s.pos.Offset
	for i, size := range s.finishedSizes {
		spans, consumed = append(spans, rowtype.Span{Bytes: int(size - consumed), Row: s.rowTypes[s.posIndex+i]}), 0
	}
	return append(spans, rowtype.Span{Bytes: math.MaxInt, Row: s.rowTypes[s.readIndex]})
}

// AppendRowTypes implements text.TypedSource.
func (s *rangeSource) AppendRowTypes(spans []rowtype.Span) []rowtype.Span {
	return append(spans, rowtype.Span{Bytes: math.MaxInt, Row: s.file.RowType()})
}
