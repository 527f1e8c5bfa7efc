package coltype

// With `types: input`, a column has the type that the Reader sees in the input. This file combines the types of the
// inputs with those of sample rows. There are two exceptions, neither of which changes the columns of an existing output.
//
//   - A timestamp that has only a converted type is an instant in UTC, although the Reader prints it without an offset.
//   - An aggregate's sum that is named like an input column gets the widest type of that kind.
//
// The values outrank the input where they state another type: typed values always do, and with connector.RowsFromPython all do.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/connector"
	"weir/internal/record/docbuffer"
)

// ChildPath returns the path of a nested field, as connector.InputTable spells it. The root has the path "".
func ChildPath(parent, name string) string { return parent + fieldpath.JQSelector(name) }

// markLegacyTimestamps sets isLegacyTimestamp in the fields below s that have one of the paths.
func (s *Field) markLegacyTimestamps(path string, paths map[string]bool) {
	s.isLegacyTimestamp = paths[path]
	for _, f := range s.Fields {
		f.markLegacyTimestamps(ChildPath(path, f.Name), paths)
	}
}

// agreesWithLegacyTimestamp reports whether other is a timestamp in the unit of s, which must be a legacy one. Older writers
// used the converted type for local times too, so another input may decide that question.
func (s *Field) agreesWithLegacyTimestamp(other *Field) bool {
	return (other.Kind == KindTimestamp || other.Kind == KindTimestampTZ) && other.SecondDigits == s.SecondDigits
}

// resolveLegacyTimestamps makes those below s instants, unless they are local times in earlier, which may be nil.
func (s *Field) resolveLegacyTimestamps(earlier *Field) {
	if s.isLegacyTimestamp && (earlier == nil || earlier.Kind != KindTimestamp) {
		s.Kind = KindTimestampTZ
	}
	for _, f := range s.Fields {
		f.resolveLegacyTimestamps(earlier.Lookup(f.Name))
	}
}

// widenForSum gives s a type that holds the sum of many of its values, unless earlier, which may be nil, has the narrow one.
func (s *Field) widenForSum(earlier *Field) {
	narrowIntegers := []Kind{KindTinyint, KindSmallint, KindInteger, KindUTinyint, KindUSmallint, KindUInteger}
	switch {
	case earlier != nil && earlier.TypeName() == s.TypeName():
	case slices.Contains(narrowIntegers, s.Kind):
		s.Kind = KindBigint
	case s.Kind == KindReal, s.Kind == KindFloat16:
		s.Kind = KindDouble
	case s.Kind == KindDecimal:
		s.Precision = max(s.Precision, int128Precision)
	case s.Kind != KindBigint && s.Kind != KindUBigint && s.Kind != KindDouble: // The input has no number, so the sample decides.
		*s = Field{Name: s.Name}
	}
}

// ColumnsOf returns the top-level columns of an input, with their types as the key `columns` spells them.
func ColumnsOf(input connector.InputTable) (columns []connector.Column) {
	root := parseInputTable(input)
	root.resolveLegacyTimestamps(nil)
	for _, f := range root.Fields {
		columns = append(columns, connector.Column{Name: f.Name, Type: f.TypeName()})
	}
	return columns
}

// parseInputTable returns the columns of an input. One that weir cannot write has an empty Kind.
func parseInputTable(input connector.InputTable) *Field {
	root := &Field{Kind: KindStruct}
	_ = json.Unmarshal(input.Schema, root) // Reader.Schema has encoded it, unless it is empty.
	for i, f := range root.Fields {
		if !f.IsValid(1) { // Top-level fields are at depth 1.
			root.Fields[i] = &Field{Name: f.Name}
		}
	}
	if len(input.LegacyTimestamps) > 0 {
		paths := make(map[string]bool)
		for _, path := range input.LegacyTimestamps {
			paths[path] = true
		}
		root.markLegacyTimestamps("", paths)
	}
	var traitsByPath map[string]ArrowTraits
	if json.Unmarshal(input.ArrowTraits, &traitsByPath) == nil {
		root.SetTraits("", traitsByPath)
	}
	for _, c := range input.Columns {
		f, err := Parse(c.Type, 0)
		if err != nil {
			f = new(Field)
		}
		root.AddField(c.Name, f)
	}
	return root
}

// InferField returns the type of a top-level field whose type in the input does not apply: that in earlier, which may be nil, or
// else one that holds its values in lines.
func InferField(lines [][]byte, buffers *docbuffer.Set, name string, earlier *Field) *Field {
	return combineField(new(Field), observeLines(lines, buffers, true).Lookup(name), earlier.Lookup(name), OriginInput)
}

// Combine returns the columns for the fields of sample lines, with the types that they have in inputs. The inputs need not agree
// about the fields of overrides. earlier has the columns of an existing output, or is nil.
func Combine(lines [][]byte, buffers *docbuffer.Set, inputs []connector.InputTable, overrides, earlier *Field) (*Field, error) {
	sample, tables := observeLines(lines, buffers, true), make([]*Field, len(inputs))
	for i, input := range inputs {
		tables[i] = parseInputTable(input)
	}
	// If the sample has all columns of some input, then nothing has removed columns, and the others are yet to come.
	keepsAll := len(sample.Fields) == 0 || slices.ContainsFunc(tables, sample.hasFieldsOf)
	union, firstInput := &Field{Kind: KindStruct}, make(map[string]string)
	for i, table := range tables {
		for _, f := range table.Fields {
			if slices.Contains(inputs[i].Sums, f.Name) {
				f.Arrow = ArrowTraits{}
				f.widenForSum(earlier.Lookup(f.Name))
			}
			switch known := union.Lookup(f.Name); {
			case sample.Lookup(f.Name) == nil && !keepsAll:
			case known == nil:
				union.AddField(f.Name, f)
				firstInput[f.Name] = inputs[i].Name
			case overrides.Lookup(f.Name) == nil && !known.unify(f):
				if known.TypeName() == f.TypeName() {
					return nil, fmt.Errorf("the column %.60q has other class labels or another extension type in %s than in %s: choose its type with columns on the sink",
						f.Name, inputs[i].Name, firstInput[f.Name])
				}
				return nil, fmt.Errorf("the column %.60q is %.100s in %s, but %.100s in %s: choose its type with columns on the sink",
					f.Name, known.TypeName(), firstInput[f.Name], f.TypeName(), inputs[i].Name)
			}
		}
	}
	union.resolveLegacyTimestamps(earlier)
	root := &Field{Kind: KindStruct, Origin: OriginInput}
	origin := OriginInput
	if len(inputs) > 0 && inputs[0].Rows == connector.RowsFromPython { // The input then only refines what the values state.
		origin = originSample
	}
	root.addCombinedFields(union.Fields, sample, earlier, origin)
	return root, nil
}

// hasFieldsOf reports whether the struct s has a field for each one of other.
func (s *Field) hasFieldsOf(other *Field) bool {
	return !slices.ContainsFunc(other.Fields, func(f *Field) bool { return s.Lookup(f.Name) == nil })
}

// unify reports whether two inputs agree about the type of a field. Where s has no type, it takes that of other.
func (s *Field) unify(other *Field) bool {
	switch {
	case other.Kind == "" || other.Kind == KindNull:
		return true
	case s.Kind == "" || s.Kind == KindNull, s.isLegacyTimestamp && s.agreesWithLegacyTimestamp(other):
		*s = *other
		return true
	case other.isLegacyTimestamp:
		return other.agreesWithLegacyTimestamp(s)
	case !s.Arrow.unify(other.Arrow):
		return false
	case len(s.Fields) == 0:
		return s.TypeName() == other.TypeName()
	}
	return s.Kind == other.Kind && slices.EqualFunc(s.Fields, other.Fields, func(a, b *Field) bool { return a.Name == b.Name && a.unify(b) })
}

// addCombinedFields adds the typed fields to s, followed by the other fields of sample. earlier may be nil. A type that comes from
// the input gets the given origin.
func (s *Field) addCombinedFields(typed []*Field, sample, earlier *Field, origin Origin) {
	for _, f := range typed {
		s.AddField(f.Name, combineField(f, cmp.Or(sample.Lookup(f.Name), new(Field)), earlier.Lookup(f.Name), origin))
	}
	for _, f := range slices.Concat(cmp.Or(earlier, sample).Fields, sample.Fields) { // An existing output decides the order.
		if seen := sample.Lookup(f.Name); seen != nil && s.Lookup(f.Name) == nil {
			s.AddField(f.Name, combineField(new(Field), seen, earlier.Lookup(f.Name), origin))
		}
	}
}

// combineField returns the type of a field from its type in the input, whose Kind may be empty, and its values in the sample.
// earlier may be nil.
func combineField(input, sample, earlier *Field, origin Origin) *Field {
	hasValues := sample.Kind != "" || sample.observed.nonFinite != nil || sample.observed.hasNaN
	statesType := sample.observed.isTyped || origin == originSample && sample.Kind != "" && sample.observed.typed.common == nil
	isOutranked := statesType && (!input.hasClassOf(sample) || sample.Shape != nil && input.Arrow.Extension == "")
	switch isUntyped := input.Kind == "" || input.Kind == KindNull && hasValues || isOutranked; {
	case isUntyped && earlier != nil && earlier.Kind != KindNull:
		return earlier
	case isUntyped:
		sample.finishInference()
		return sample
	case input.Kind == sample.Kind && len(sample.Fields) > 0: // Roles may have added or removed nested fields too.
		combined := &Field{Kind: input.Kind, Origin: origin}
		remaining := slices.DeleteFunc(slices.Clone(input.Fields), func(f *Field) bool { return sample.Lookup(f.Name) == nil })
		combined.addCombinedFields(remaining, sample, earlier, origin)
		if len(remaining) == len(input.Fields) && len(combined.Fields) == len(input.Fields) {
			combined.Arrow = input.Arrow
		}
		return combined
	}
	if input.Kind == KindTimestampTZ && sample.Kind == KindTimestampTZ {
		input.Arrow.TimeZone = sample.Arrow.TimeZone
	}
	input.setOrigin(origin)
	input.observed.typed = sample.observed.typed
	return input
}

// HasUntypedDuration reports whether a duration from an input, within s, has plain numbers in the sample.
func (s *Field) HasUntypedDuration() bool {
	return s.Contains(func(f *Field) bool { return f.Arrow.DurationTick != 0 && f.observed.typed.hasPlainValue })
}

// kindClasses maps a kind to that of a sample of its values, where the two differ.
var kindClasses = map[Kind]Kind{
	KindTinyint: KindBigint, KindSmallint: KindBigint, KindInteger: KindBigint,
	KindUTinyint: KindBigint, KindUSmallint: KindBigint, KindUInteger: KindBigint, KindUBigint: KindBigint,
	KindReal: KindDouble, KindFloat16: KindDouble, KindEnum: KindText, KindBytea: KindBlob, KindInt96: KindTimestamp, KindMap: KindStruct,
}

// hasClassOf reports whether the values of a sample have the type that a function gets for those of s, apart from their size.
func (s *Field) hasClassOf(sample *Field) bool {
	classOf := func(f *Field) Kind { return cmp.Or(kindClasses[f.Kind], f.Kind) }
	switch {
	case s.Kind == KindJSON, s.Kind == KindInterval, s.isLegacyTimestamp && sample.Kind == KindTimestamp:
		return true
	case sample.Kind == KindText && (s.SecondDigits == 9 || s.Kind == KindInt96): // Python gets nanoseconds as text.
		return true
	case s.Kind == KindUBigint && sample.Kind == KindDouble: // Integers above the range of a bigint count as doubles.
		return sample.observed.numbers.fractionDigits == 0 && !sample.observed.isTyped
	}
	return classOf(s) == classOf(sample) && (s.Arrow.DurationTick == 0) == (sample.Arrow.DurationTick == 0)
}

func (s *Field) setOrigin(origin Origin) {
	s.Origin = origin
	for _, f := range s.Fields {
		f.setOrigin(origin)
	}
}
