package parquet

// With `types: input`, a column has the type that the Reader sees in the input. This file has the exceptions. Neither
// changes the columns of an existing output.
//
//   - A timestamp that has only a converted type is an instant in UTC, although the Reader prints it without an offset.
//   - An aggregate's sum that is named like an input column gets the widest type of that kind.

import (
	"slices"

	"weir/internal/base/fieldpath"
)

// legacyTimestampPaths returns the path of each timestamp below n that has only a converted type. The paths are those of the
// fieldSchema that schemaFromNode returns.
func (n *schemaNode) legacyTimestampPaths(path string) (paths []string) {
	switch n.form {
	case formPrimitive:
		if n.element != nil && n.element.LogicalType.Value == nil && schemaFromLeaf(n.element).Kind == kindTimestamp {
			return []string{path}
		}
	case formObject:
		for _, child := range n.children {
			paths = append(paths, child.legacyTimestampPaths(childPath(path, child.name))...)
		}
	case formList:
		return n.children[0].legacyTimestampPaths(childPath(path, ""))
	case formMap:
		entry := n.children[0].children
		return append(entry[0].legacyTimestampPaths(childPath(path, "key")), entry[1].legacyTimestampPaths(childPath(path, "value"))...)
	}
	return paths
}

func childPath(parent, name string) string { return parent + fieldpath.JQSelector(name) }

// markLegacyTimestamps sets isLegacyTimestamp in the fields below s that have one of the paths.
func (s *fieldSchema) markLegacyTimestamps(path string, paths map[string]bool) {
	s.isLegacyTimestamp = paths[path]
	for _, f := range s.Fields {
		f.markLegacyTimestamps(childPath(path, f.Name), paths)
	}
}

// agreesWithLegacyTimestamp reports whether other is a timestamp in the unit of s, which must be a legacy one. Older writers
// used the converted type for local times too, so another input may decide that question.
func (s *fieldSchema) agreesWithLegacyTimestamp(other *fieldSchema) bool {
	return (other.Kind == kindTimestamp || other.Kind == kindTimestampTZ) && other.SecondDigits == s.SecondDigits
}

// resolveLegacyTimestamps makes those below s instants, unless they are local times in earlier, which may be nil.
func (s *fieldSchema) resolveLegacyTimestamps(earlier *fieldSchema) {
	if s.isLegacyTimestamp && (earlier == nil || earlier.Kind != kindTimestamp) {
		s.Kind = kindTimestampTZ
	}
	for _, f := range s.Fields {
		f.resolveLegacyTimestamps(earlier.field(f.Name))
	}
}

// widenForSum gives s a type that holds the sum of many of its values, unless earlier, which may be nil, has the narrow one.
func (s *fieldSchema) widenForSum(earlier *fieldSchema) {
	narrowIntegers := []typeKind{kindTinyint, kindSmallint, kindInteger, kindUTinyint, kindUSmallint, kindUInteger}
	switch {
	case earlier != nil && earlier.typeName() == s.typeName():
	case slices.Contains(narrowIntegers, s.Kind):
		s.Kind = kindBigint
	case s.Kind == kindReal, s.Kind == kindFloat16:
		s.Kind = kindDouble
	case s.Kind == kindDecimal:
		s.Precision = max(s.Precision, int128Precision)
	case s.Kind != kindBigint && s.Kind != kindUBigint && s.Kind != kindDouble: // The input has no number, so the sample decides.
		*s = fieldSchema{Name: s.Name}
	}
}
