package coltype

import (
	"slices"

	"weir/internal/connector"
)

// DescribeValues reports whether a table has floats, or values whose types JSON lacks, in the given columns. nil stands for all.
// hasLongNumbers reports whether a double may round some number of any column.
func DescribeValues(input connector.InputTable, columns []string) (hasValues, hasLongNumbers bool) {
	for _, f := range parseInputTable(input).Fields {
		hasValues = hasValues || (columns == nil || slices.Contains(columns, f.Name)) && f.Contains((*Field).needsSpelling)
		hasLongNumbers = hasLongNumbers || f.Contains((*Field).mayExceedDouble)
	}
	return hasValues, hasLongNumbers
}

// Contains reports whether s or a field within it matches.
func (s *Field) Contains(matches func(*Field) bool) bool {
	return matches(s) || slices.ContainsFunc(s.Fields, func(f *Field) bool { return f.Contains(matches) })
}

func (s *Field) needsSpelling() bool {
	switch s.Kind {
	case KindFloat16, KindReal, KindDouble, KindDecimal, KindBlob, KindUUID, KindJSON,
		KindDate, KindTime, KindTimeTZ, KindTimestamp, KindTimestampTZ, KindInt96:
		return true
	}
	return false
}

func (s *Field) mayExceedDouble() bool {
	return s.Precision > DoublePrecision || s.Kind == KindJSON
}
