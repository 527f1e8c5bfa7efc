package coltype

// Rows travel as JSON, which cannot tell a date from a text. This file describes the columns of a tap's files to a function's
// runner, which converts that JSON to Python's own values, or restores its numbers (function.Columns). It does no I/O.

import (
	"fmt"
	"slices"

	"weir/internal/connector"
)

// valueClasses names the scalar kinds that are not text in Python. Kinds of one class have the same conversion.
var valueClasses = map[Kind]string{
	KindBoolean: "boolean", KindTinyint: "integer", KindSmallint: "integer", KindInteger: "integer", KindBigint: "integer",
	KindUTinyint: "integer", KindUSmallint: "integer", KindUInteger: "integer", KindUBigint: "integer",
	KindFloat16: "float", KindReal: "float", KindDouble: "float", KindBlob: "bytes", KindUUID: "uuid", KindDate: "date",
	KindTime: "time", KindTimeTZ: "time", KindTimestamp: "timestamp", KindTimestampTZ: "timestamp", KindInt96: "timestamp",
	KindJSON: "json",
}

// ValueTypes returns the type of each wanted column whose JSON is not yet its value in Python. A type is one of valueClasses,
// ["decimal", SCALE], ["list", TYPE], ["map", TYPE, TYPE], or for a struct a map like the result. Within a list, nil stands
// for a type without a conversion. hasLongNumbers reports whether a double may round some number of any column.
func ValueTypes(inputs []connector.InputTable, isWanted func(column string, hasFloats bool) bool) (types map[string]any, hasLongNumbers bool, _ error) {
	union, firstInput := &Field{Kind: KindStruct}, make(map[string]string)
	for _, input := range inputs {
		for _, f := range parseInputTable(input).Fields {
			hasLongNumbers = hasLongNumbers || f.Contains((*Field).mayExceedDouble)
			switch known := union.Lookup(f.Name); {
			case !isWanted(f.Name, f.Contains((*Field).isFloat)):
			case known == nil:
				union.AddField(f.Name, f)
				firstInput[f.Name] = input.Name
			case !known.unifyValues(f):
				return nil, false, fmt.Errorf("the column %.60q is %.100s in %s, but %.100s in %s",
					f.Name, known.TypeName(), firstInput[f.Name], f.TypeName(), input.Name)
			}
		}
	}
	return union.fieldValueTypes(), hasLongNumbers, nil
}

// unifyValues widens s so that its conversion also suits the values of other, and reports whether that is possible.
func (s *Field) unifyValues(other *Field) bool {
	isUntyped := func(f *Field) bool { return f.Kind == "" || f.Kind == KindNull }
	widens := func(narrow, wide *Field) bool {
		isFractional := wide.isFloat() || wide.Kind == KindDecimal
		return isUntyped(narrow) || valueClasses[narrow.Kind] == "integer" && isFractional
	}
	switch {
	case widens(other, s):
		return true
	case widens(s, other):
		*s = *other
		return true
	case s.Kind != other.Kind:
		class := valueClasses[s.Kind]
		return class != "" && class == valueClasses[other.Kind] || s.valueType() == nil && other.valueType() == nil
	}
	s.Scale = max(s.Scale, other.Scale)
	for _, f := range other.Fields {
		if known := s.Lookup(f.Name); known == nil {
			s.AddField(f.Name, f)
		} else if !known.unifyValues(f) {
			return false
		}
	}
	return true
}

// valueType returns the type of s in the form of ValueTypes, or nil if its values need no conversion.
func (s *Field) valueType() any {
	switch class := valueClasses[s.Kind]; s.Kind {
	case KindDecimal:
		return []any{"decimal", s.Scale}
	case KindStruct:
		if fields := s.fieldValueTypes(); len(fields) > 0 {
			return fields
		}
	case KindList:
		if element := s.Fields[0].valueType(); element != nil {
			return []any{"list", element}
		}
	case KindMap:
		key, value := s.Fields[0].valueType(), s.Fields[1].valueType()
		if keyClass := valueClasses[s.Fields[0].Kind]; keyClass != "" { // As a key, even an integer is text in JSON.
			key = keyClass
		}
		if key != nil || value != nil {
			return []any{"map", key, value}
		}
	default:
		if class != "" && class != "integer" && class != "boolean" {
			return class
		}
	}
	return nil
}

func (s *Field) fieldValueTypes() map[string]any {
	types := make(map[string]any)
	for _, f := range s.Fields {
		if t := f.valueType(); t != nil {
			types[f.Name] = t
		}
	}
	return types
}

// Contains reports whether s or a field within it matches.
func (s *Field) Contains(matches func(*Field) bool) bool {
	return matches(s) || slices.ContainsFunc(s.Fields, func(f *Field) bool { return f.Contains(matches) })
}

func (s *Field) isFloat() bool { return valueClasses[s.Kind] == "float" }

func (s *Field) mayExceedDouble() bool {
	return s.Precision > DoublePrecision || s.Kind == KindJSON
}
