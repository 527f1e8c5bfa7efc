package coltype

// This file widens undeclared types for a row that comes after the sample. It does no I/O.

import (
	"cmp"
	"slices"

	"weir/internal/record/docbuffer"
)

// A Widening finds the types that also hold one more line.
type Widening struct{ ofLine *Field }

// NewWidening returns the Widening for a line.
func NewWidening(line []byte, buffers *docbuffer.Set) Widening {
	// A field that is new was null in the earlier rows, so it cannot have a fixed shape.
	return Widening{Infer([][]byte{line}, buffers, true).WithoutShapes(func(*Field) bool { return true })}
}

// Apply returns a copy of root with a wider type for misfit, which is root or a field within it that has rejected the line. It
// returns root itself if there is no such type.
func (w Widening) Apply(root, misfit *Field) *Field {
	if misfit.IsTensor() {
		return root.WithoutShapes(func(f *Field) bool { return f == misfit })
	}
	return root.widenedAt(misfit, w.ofLine, root.MaxColumns())
}

// MaxColumns returns how many fields inference gives to s, which must be a root.
func (s *Field) MaxColumns() int {
	if s.Origin == OriginInput {
		return maxInputColumns
	}
	return maxInferredFields
}

// widenedAt returns s, or a copy in which misfit is widened. other is the type that the line has in the place of s, or nil.
func (s *Field) widenedAt(misfit, other *Field, maxFields int) *Field {
	if other == nil {
		return s
	}
	if s == misfit {
		return s.widened(other, maxFields)
	}
	for s.IsTensor() && other.Kind == KindList && other.Fields[0].Kind == KindList {
		other = other.Fields[0]
	}
	for i, f := range s.Fields {
		if wider := f.widenedAt(misfit, other.Lookup(f.Name), MaxColumnsPerField); wider != f {
			return s.withField(i, wider)
		}
	}
	return s
}

// withField returns a copy of s in which f replaces field i, and takes its name.
func (s *Field) withField(i int, f *Field) *Field {
	changed, renamed := *s, *f
	renamed.Name = s.Fields[i].Name
	changed.Fields = slices.Clone(s.Fields)
	changed.Fields[i] = &renamed
	return &changed
}

// widened returns a type for the values of s and of other, or s if there is none.
func (s *Field) widened(other *Field, maxFields int) *Field {
	switch {
	case other.Placeholder != "":
	case s.Kind == KindNull, s.Placeholder == KindNull, s.Placeholder != "" && s.Placeholder == cmp.Or(kindClasses[other.Kind], other.Kind):
		return other
	case s.Kind == KindStruct && other.Kind == KindStruct:
		return s.withFieldsOf(other, maxFields)
	default:
		if common := commonScalar(s, other); common != nil && common.TypeName() != s.TypeName() {
			return common
		}
	}
	return s
}

// withFieldsOf returns s, or a copy with the fields that only other has.
func (s *Field) withFieldsOf(other *Field, maxFields int) *Field {
	added := slices.DeleteFunc(slices.Clone(other.Fields), func(f *Field) bool { return s.Lookup(f.Name) != nil })
	if added = added[:min(len(added), max(maxFields-len(s.Fields), 0))]; len(added) == 0 {
		return s
	}
	wider := *s
	wider.Fields, wider.indexByName, wider.Arrow = slices.Concat(s.Fields, added), nil, ArrowTraits{}
	return &wider
}

// commonScalar returns a type for the values of a column and for those of a late line, or nil if there is none.
func commonScalar(column, late *Field) *Field {
	switch {
	case column.Kind == late.Kind && column.Tick() > late.Tick():
		return &Field{Kind: column.Kind, SecondDigits: late.SecondDigits, Arrow: column.Arrow}
	case !column.isNumber() || !late.isNumber() || column.Arrow.DurationTick != 0 || late.Arrow.DurationTick != 0:
		return nil
	case column.Kind == KindDecimal, column.IsInteger() && late.Kind == KindDecimal:
		digits := column.digits()
		digits.include(late.digits())
		if column.Precision > int128Precision {
			return digits.decimalType(MaxDecimalPrecision)
		}
		return digits.decimalType(int128Precision) // polars reads no more.
	case late.Kind == KindDecimal:
		return nil
	case !column.IsInteger() || !late.IsInteger():
		return &Field{Kind: KindDouble}
	case column.Kind == KindUBigint || late.Kind == KindUBigint:
		return &Field{Kind: KindDecimal, Precision: int128Precision}
	}
	return &Field{Kind: KindBigint}
}

// IsInteger reports whether s is an integer of any size.
func (s *Field) IsInteger() bool {
	isKind := func(t integerType) bool { return t.kind == s.Kind }
	return s.Kind == KindInteger || s.Kind == KindBigint || slices.ContainsFunc(integerTypes, isKind)
}

// IsFloat reports whether s is a floating-point type.
func (s *Field) IsFloat() bool {
	return s.Kind == KindDouble || s.Kind == KindReal || s.Kind == KindFloat16
}

func (s *Field) isNumber() bool { return s.IsInteger() || s.IsFloat() || s.Kind == KindDecimal }

// digits returns the digits that a decimal needs at least for the values of s. The widest decimal of each size leaves room for
// more digits before the point than its values are known to have, so those are not counted. A value that needs them fails
// the conversion of its file.
func (s *Field) digits() numberStats {
	digits := s.observed.numbers
	if s.Kind == KindDecimal {
		digits.fractionDigits = s.Scale
	}
	if s.Kind == KindDecimal && s.Precision != int128Precision && s.Precision != MaxDecimalPrecision {
		digits.integerDigits = s.Precision - s.Scale
	}
	return digits
}

// WithoutShapes returns s, or a copy in which the fields that match have no Shape. A tensor becomes one list for each dimension.
func (s *Field) WithoutShapes(matches func(*Field) bool) *Field {
	if s.Shape != nil && matches(s) {
		nested := s.Fields[0]
		for range s.Shape {
			nested = &Field{Kind: KindList, Fields: []*Field{nested}}
		}
		return nested
	}
	result := s
	for i, f := range s.Fields {
		if changed := f.WithoutShapes(matches); changed != f {
			result = result.withField(i, changed)
		}
	}
	return result
}

// HoldsWithoutType reports whether a field with a Placeholder has seen a JSON value like this one, which is not null.
func (s *Field) HoldsWithoutType(value []byte) bool {
	hasContent := slices.ContainsFunc(value[1:], func(c byte) bool { return c > ' ' && c != ']' && c != '}' })
	return kindOf(value) == s.Placeholder && !hasContent
}
