package parquet

// This file is pure: the types of the columns that a sink writes, as they are declared or learned.

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
)

const (
	// depthMax is how deep lists and structs nest. What is deeper is learned as JSON.
	depthMax = 16
	// fieldsMax is the most fields that are learned of a row.
	fieldsMax = 2000
	// nestedMax is the most columns that are learned of one field. An object with more is most likely a map, and is kept as JSON.
	nestedMax = 200
	// precisionMax is the most digits that 16 bytes hold, and precisionOfInt64 that of 8.
	precisionMax     = 38
	precisionOfInt64 = 18
	// precisionOfDouble is the most digits that a double always keeps.
	precisionOfDouble = 15
)

// kind is a type without its parameters. Stored schemas have these words.
type kind string

const (
	kindBoolean     kind = "boolean"
	kindInteger     kind = "integer"
	kindBigint      kind = "bigint"
	kindDouble      kind = "double"
	kindDecimal     kind = "decimal"
	kindText        kind = "text"
	kindDate        kind = "date"
	kindTimestamp   kind = "timestamp"
	kindTimestampTZ kind = "timestamptz"
	kindJSON        kind = "json"
	kindList        kind = "list"
	kindStruct      kind = "struct"
)

// aliases are the names that other tools have for the kinds.
var aliases = map[string]kind{
	"bool": kindBoolean, "int32": kindInteger, "int": kindBigint, "int64": kindBigint, "float": kindDouble, "float64": kindDouble,
	"string": kindText, "varchar": kindText,
}

// shape is a field that is written. Each may be null.
type shape struct {
	Name   string   `json:"name,omitempty"`
	Kind   kind     `json:"kind"`             // "" while only nulls were seen
	Fields []*shape `json:"fields,omitempty"` // of a struct, or the one element of a list

	Precision int `json:"precision,omitempty"` // the digits of a decimal
	Scale     int `json:"scale,omitempty"`     // those after its point

	byName  map[string]int // the indexes of Fields
	numbers numbers

	// These are set by encoding.place.
	key        string // the name in JSON, with a colon
	label      string // the path, for messages
	id         int
	levels         // of a value that is not null
	first, end int // the range of its columns
}

func (s *shape) add(name string, f *shape) {
	if s.byName == nil {
		s.byName = make(map[string]int)
	}
	f.Name = name
	s.byName[name] = len(s.Fields)
	s.Fields = append(s.Fields, f)
}

var errType = errors.New("use boolean, integer, bigint, double, decimal(18,2), text, date, timestamp, timestamptz, json, " +
	"a list such as text[], or struct(name text, ...)")

// CheckType returns an error unless a column can have a type of this name.
func CheckType(name string) error {
	_, err := parseType(name, 0)
	return err
}

var decimalType = regexp.MustCompile(`^decimal\( *(\d+) *, *(\d+) *\)$`)

func parseType(text string, depth int) (*shape, error) {
	text = strings.TrimSpace(text)
	word := strings.ToLower(text)
	if depth > depthMax {
		return nil, fmt.Errorf("types nest at most %d deep: use json", depthMax)
	}
	if inner, ok := strings.CutSuffix(text, "[]"); ok {
		element, err := parseType(inner, depth+1)
		return &shape{Kind: kindList, Fields: []*shape{element}}, err
	}
	if strings.HasPrefix(word, "struct(") && strings.HasSuffix(word, ")") {
		return parseStruct(text[len("struct("):len(text)-1], depth)
	}
	if m := decimalType.FindStringSubmatch(word); m != nil {
		s := &shape{Kind: kindDecimal}
		s.Precision, _ = strconv.Atoi(m[1]) // Out of range, it is the largest int.
		s.Scale, _ = strconv.Atoi(m[2])
		if s.Precision < 1 || s.Precision > precisionMax || s.Scale > s.Precision {
			return nil, fmt.Errorf("a decimal has 1 to %d digits, of which some follow the point, as in decimal(18,2)", precisionMax)
		}
		return s, nil
	}
	if k, ok := aliases[word]; ok {
		return &shape{Kind: k}, nil
	}
	if s := (&shape{Kind: kind(word)}); s.element().Type.Valid {
		return s, nil
	}
	return nil, errType
}

// parseStruct reads fields such as "a text, b decimal(9,2)".
func parseStruct(fields string, depth int) (*shape, error) {
	s := &shape{Kind: kindStruct}
	start, open := 0, 0
	for i, c := range fields + "," {
		switch {
		case c == '(':
			open++
		case c == ')':
			open--
		case c == ',' && open == 0:
			name, text, _ := strings.Cut(strings.TrimSpace(fields[start:i]), " ")
			name = strings.Trim(name, `"`)
			f, err := parseType(text, depth+1)
			if err != nil {
				return nil, err
			}
			if _, has := s.byName[name]; has {
				return nil, fmt.Errorf("the struct has the field %q twice", name)
			}
			s.add(name, f)
			start = i + 1
		}
	}
	if open != 0 {
		return nil, errType
	}
	return s, nil
}

// kindOf returns the kind of a valid value which is not null. settle decides whether a double keeps the digits of its numbers.
func kindOf(value []byte) kind {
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

// learn widens the shape, so that it holds a valid value too.
func (s *shape) learn(value []byte, depth int) {
	if value[0] == 'n' {
		return
	}
	k := kindOf(value)
	if k == kindBigint || k == kindDouble {
		s.numbers.learn(value)
	}
	numbers := k == kindBigint && s.Kind == kindDouble || k == kindDouble && s.Kind == kindBigint
	switch {
	case numbers:
		s.Kind = kindDouble
	case s.Kind != "" && s.Kind != k, depth > depthMax:
		*s = shape{Name: s.Name, Kind: kindJSON}
		return
	default:
		s.Kind = k
	}
	for name, child := range fieldpath.Members(value) {
		i, known := s.byName[string(name)]
		if !known && len(s.Fields) == fieldsMax {
			continue
		}
		if !known {
			i = len(s.Fields)
			s.add(string(name), new(shape))
		}
		s.Fields[i].learn(child, depth+1)
	}
}

// settle ends the learning of a field, and returns how many columns it has. If its values have told no type, it takes any as JSON.
func (s *shape) settle() (columns int) {
	if s.Kind == kindDouble && s.numbers.rounded {
		name := s.Name
		*s = s.numbers.exact()
		s.Name = name
	}
	for _, f := range s.Fields {
		columns += f.settle()
	}
	if columns > nestedMax || columns == 0 && !s.element().Type.Valid {
		*s = shape{Name: s.Name, Kind: kindJSON}
		return 1
	}
	return max(columns, 1)
}

// valid reports whether a stored shape can be written.
func (s *shape) valid(depth int) bool {
	if s == nil || depth > depthMax+1 || s.Precision > precisionMax || s.Scale < 0 || s.Scale > s.Precision {
		return false
	}
	for _, f := range s.Fields {
		if !f.valid(depth + 1) {
			return false
		}
	}
	if len(s.Fields) == 0 {
		return s.element().Type.Valid
	}
	return s.Kind == kindStruct || s.Kind == kindList && len(s.Fields) == 1
}
