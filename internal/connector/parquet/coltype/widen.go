package coltype

// This file widens inferred types for a row that comes after the sample. It does no I/O.

import (
	"slices"

	"weir/internal/record/docbuffer"
)

// Widen returns the columns of root, extended so that they may also hold a line. A new field gets a column, a field without
// values gets its type, and integers become doubles or decimals. Any other type stays, so the line need not fit the result.
// root is not changed.
func Widen(root *Field, line []byte, buffers *docbuffer.Set) *Field {
	maxFields := maxInferredFields
	if root.Origin == OriginInput {
		maxFields = maxInputColumns
	}
	return root.widened(Infer([][]byte{line}, buffers, root.Origin == OriginInput), maxFields)
}

// widened returns s or a changed copy of it. other is what inference has made of one more value.
func (s *Field) widened(other *Field, maxFields int) *Field {
	isInferred := s.Origin == originSample
	switch {
	case s.Origin == OriginColumns, other.Placeholder == KindNull:
	case s.Placeholder == KindNull, s.Placeholder != "" && s.Placeholder == other.Kind:
		return other
	case s.Kind == KindStruct && other.Kind == KindStruct:
		return s.widenedStruct(other, maxFields)
	case s.Kind == KindList && other.Kind == KindList && s.Shape == nil:
		wider := *s
		wider.Fields = []*Field{s.Fields[0].widened(other.Fields[0], maxColumnsPerField)}
		return &wider
	case isInferred && s.Kind == KindBigint && (other.Kind == KindDouble || other.Kind == KindDecimal):
		return other
	}
	return s
}

func (s *Field) widenedStruct(other *Field, maxFields int) *Field {
	wider := *s
	wider.Fields, wider.indexByName = nil, nil
	for _, f := range s.Fields {
		if seen := other.Lookup(f.Name); seen != nil {
			f = f.widened(seen, maxColumnsPerField)
		}
		wider.AddField(f.Name, f)
	}
	for _, f := range other.Fields {
		if wider.Lookup(f.Name) == nil && len(wider.Fields) < maxFields {
			wider.AddField(f.Name, f)
			wider.Arrow = ArrowTraits{}
		}
	}
	return &wider
}

// HoldsWithoutType reports whether a field with a Placeholder has seen a JSON value like this one, which is not null.
func (s *Field) HoldsWithoutType(value []byte) bool {
	hasContent := slices.ContainsFunc(value[1:], func(c byte) bool { return c > ' ' && c != ']' && c != '}' })
	return kindOf(value) == s.Placeholder && !hasContent
}
