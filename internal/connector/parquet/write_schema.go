package parquet

// This file defines the types of the columns that a Parquet sink writes. They are either parsed from the user's
// declarations or inferred from sample rows. The file does no I/O.
//
// Parquet stores only primitive values. A field that is a struct or a list is therefore stored as one "leaf column" for
// each primitive field nested within it.

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
)

const (
	// maxNestingDepth is how deeply lists and structs may nest. Anything deeper is inferred as JSON.
	maxNestingDepth = 16
	// maxInferredFields is the most fields that are inferred for one JSON object. Further ones are ignored.
	maxInferredFields = 2000
	// maxColumnsPerField is the most leaf columns that are inferred for one field. An object with more is most likely a
	// map, and is stored as JSON.
	maxColumnsPerField = 200
	// maxDecimalPrecision is the most decimal digits that fit into 16 bytes, and int64Precision the most that fit into
	// 8.
	maxDecimalPrecision = 38
	int64Precision      = 18
	// doublePrecision is the most decimal digits that a double always preserves.
	doublePrecision = 15
)

// typeKind is a column type without its parameters. The values appear in stored schemas, and must not change.
type typeKind string

const (
	kindBoolean     typeKind = "boolean"
	kindInteger     typeKind = "integer"
	kindBigint      typeKind = "bigint"
	kindReal        typeKind = "real"
	kindDouble      typeKind = "double"
	kindDecimal     typeKind = "decimal"
	kindText        typeKind = "text"
	kindDate        typeKind = "date"
	kindTimestamp   typeKind = "timestamp"
	kindTimestampTZ typeKind = "timestamptz"
	kindJSON        typeKind = "json"
	kindList        typeKind = "list"
	kindStruct      typeKind = "struct"
)

// typeAliases maps the type names of other tools to kinds.
var typeAliases = map[string]typeKind{
	"bool": kindBoolean, "int32": kindInteger, "int": kindBigint, "int64": kindBigint, "float": kindDouble, "float64": kindDouble,
	"float32": kindReal, "string": kindText, "varchar": kindText,
}

// fieldSchema is the type of a field that is written to Parquet, along with any nested fields. Every field is nullable.
// The exported fields are the form in which a sink stores its schema.
type fieldSchema struct {
	Name   string         `json:"name,omitempty"`
	Kind   typeKind       `json:"kind"`             // "" during inference, while only nulls have been seen
	Fields []*fieldSchema `json:"fields,omitempty"` // the fields of a struct, or the one element of a list

	Precision int `json:"precision,omitempty"` // the total digits of a decimal
	Scale     int `json:"scale,omitempty"`     // the digits after its point

	indexByName map[string]int // index into Fields
	numbers     numberStats    // what inference has seen of the field's numbers, such as whether a double preserves them

	// The fields below are set when the schema is prepared for writing a file, by fileEncoding.addToSchema.
	jsonKey                string // the name as a JSON key, with its colon
	displayPath            string // the field's path, for error messages
	id                     int    // index into fileEncoding.schema
	levels                        // Parquet's definition and repetition levels, which encode nesting, for a non-null value
	firstColumn, endColumn int    // the half-open range of the field's leaf columns
}

func (s *fieldSchema) addField(name string, f *fieldSchema) {
	if s.indexByName == nil {
		s.indexByName = make(map[string]int)
	}
	f.Name = name
	s.indexByName[name] = len(s.Fields)
	s.Fields = append(s.Fields, f)
}

var errUnknownType = errors.New("use boolean, integer, bigint, real, double, decimal(18,2), text, date, timestamp, timestamptz, json, " +
	"a list such as text[], or struct(name text, ...)")

// CheckType returns an error unless name is a valid column type.
func CheckType(name string) error {
	_, err := parseType(name, 0)
	return err
}

var decimalType = regexp.MustCompile(`^decimal\( *(\d+) *, *(\d+) *\)$`)

// parseType parses a declared type, such as "text[]" or "decimal(18,2)". depth is its nesting depth.
func parseType(text string, depth int) (*fieldSchema, error) {
	text = strings.TrimSpace(text)
	lower := strings.ToLower(text)
	if depth > maxNestingDepth {
		return nil, fmt.Errorf("types nest at most %d deep: use json", maxNestingDepth)
	}
	if inner, ok := strings.CutSuffix(text, "[]"); ok {
		element, err := parseType(inner, depth+1)
		return &fieldSchema{Kind: kindList, Fields: []*fieldSchema{element}}, err
	}
	if strings.HasPrefix(lower, "struct(") && strings.HasSuffix(lower, ")") {
		return parseStruct(text[len("struct("):len(text)-1], depth)
	}
	if m := decimalType.FindStringSubmatch(lower); m != nil {
		s := &fieldSchema{Kind: kindDecimal}
		s.Precision, _ = strconv.Atoi(m[1]) // On overflow, the result is the largest int.
		s.Scale, _ = strconv.Atoi(m[2])
		if s.Precision < 1 || s.Precision > maxDecimalPrecision || s.Scale > s.Precision {
			return nil, fmt.Errorf("a decimal has 1 to %d digits, of which some follow the point, as in decimal(18,2)", maxDecimalPrecision)
		}
		return s, nil
	}
	if k, ok := typeAliases[lower]; ok {
		return &fieldSchema{Kind: k}, nil
	}
	// Accept the name if it is that of a primitive kind. Only those have a valid Type in their Parquet schema element.
	if s := (&fieldSchema{Kind: typeKind(lower)}); s.schemaElement().Type.Valid {
		return s, nil
	}
	return nil, errUnknownType
}

// parseStruct parses the field list of a struct type, such as "a text, b decimal(9,2)".
func parseStruct(fields string, depth int) (*fieldSchema, error) {
	s := &fieldSchema{Kind: kindStruct}
	start, parenDepth := 0, 0
	for i, c := range fields + "," {
		switch {
		case c == '(':
			parenDepth++
		case c == ')':
			parenDepth--
		case c == ',' && parenDepth == 0:
			name, text, _ := strings.Cut(strings.TrimSpace(fields[start:i]), " ")
			name = strings.Trim(name, `"`)
			f, err := parseType(text, depth+1)
			if err != nil {
				return nil, err
			}
			if _, exists := s.indexByName[name]; exists {
				return nil, fmt.Errorf("the struct has the field %q twice", name)
			}
			s.addField(name, f)
			start = i + 1
		}
	}
	if parenDepth != 0 {
		return nil, errUnknownType
	}
	return s, nil
}

// kindOf returns the kind of a valid, non-null JSON value. finishInference decides later whether a double preserves the
// digits of the field's numbers.
func kindOf(value []byte) typeKind {
	switch value[0] {
	case '{':
		return kindStruct
	case '[':
		return kindList
	case '"':
		return kindText
	case 't', 'f':
		return kindBoolean
	}
	if _, err := strconv.ParseInt(string(value), 10, 64); err == nil {
		return kindBigint
	}
	return kindDouble
}

// observe widens the inferred type so that it also holds value, which must be valid JSON. Conflicting types widen to
// JSON.
func (s *fieldSchema) observe(value []byte, depth int) {
	if value[0] == 'n' { // null
		return
	}
	k := kindOf(value)
	if k == kindBigint || k == kindDouble {
		s.numbers.observe(value)
	}
	mixesIntAndFloat := k == kindBigint && s.Kind == kindDouble || k == kindDouble && s.Kind == kindBigint
	switch {
	case mixesIntAndFloat:
		s.Kind = kindDouble
	case s.Kind != "" && s.Kind != k, depth > maxNestingDepth:
		*s = fieldSchema{Name: s.Name, Kind: kindJSON}
		return
	default:
		s.Kind = k
	}
	// For an array, Members yields all elements with an empty name, so they widen the list's single element type.
	for name, child := range fieldpath.Members(value) {
		i, known := s.indexByName[string(name)]
		if !known && len(s.Fields) == maxInferredFields {
			continue
		}
		if !known {
			i = len(s.Fields)
			s.addField(string(name), new(fieldSchema))
		}
		s.Fields[i].observe(child, depth+1)
	}
}

// finishInference chooses the final type of a field, and returns its number of leaf columns. If the samples revealed no
// type, the field becomes JSON, which accepts any value.
func (s *fieldSchema) finishInference() (columns int) {
	if s.Kind == kindDouble && s.numbers.exceedsDouble {
		name := s.Name
		*s = s.numbers.losslessType()
		s.Name = name
	}
	for _, f := range s.Fields {
		columns += f.finishInference()
	}
	// A field without leaf columns that is not primitive itself was null or empty in all samples.
	if columns > maxColumnsPerField || columns == 0 && !s.schemaElement().Type.Valid {
		*s = fieldSchema{Name: s.Name, Kind: kindJSON}
		return 1
	}
	return max(columns, 1)
}

// isValid reports whether the field can be written. It checks schemas that come from storage or from existing files.
func (s *fieldSchema) isValid(depth int) bool {
	if s == nil || depth > maxNestingDepth+1 || s.Precision > maxDecimalPrecision || s.Scale < 0 || s.Scale > s.Precision {
		return false
	}
	for _, f := range s.Fields {
		if !f.isValid(depth + 1) {
			return false
		}
	}
	if len(s.Fields) == 0 {
		return s.schemaElement().Type.Valid
	}
	return s.Kind == kindStruct || s.Kind == kindList && len(s.Fields) == 1
}
