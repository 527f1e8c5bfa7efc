// Package coltype defines the types of Parquet columns, and converts their values to and from JSON. It does no I/O.
//
// A Field is a type, with any nested fields. It comes from a declaration (Parse), from sample lines (Infer), from the element of a
// footer (FromElement), or from the tables that a pipeline reads (Combine). RendererOf turns a column's binary values into JSON,
// and Field.AppendConverted turns them back. Checkpoints count the bytes of that JSON, so its form must never change.
package coltype

// This file defines the types of the columns that a Parquet sink writes, and parses the user's declarations of them. It
// does no I/O.
//
// Parquet stores only primitive values. A field that is a struct or a list is therefore stored as one "leaf column" for
// each primitive field nested within it.

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"weir/internal/connector"
)

const (
	// maxNestingDepth is how deeply lists and structs may nest. Anything deeper is inferred as JSON.
	maxNestingDepth = 16
	// maxBlobWidth is the size of the largest page that is read, into which a value of fixed width must fit.
	maxBlobWidth = 256 << 20
	// These are the most decimal digits that fit into 32, 16 and 8 bytes.
	MaxDecimalPrecision = 76
	int128Precision     = 38
	int64Precision      = 18
	// DoublePrecision is the most decimal digits that a double always preserves.
	DoublePrecision = 15
)

// Kind is a column type without its parameters. The values appear in stored schemas, and must not change.
type Kind string

const (
	KindBoolean     Kind = "boolean"
	KindInteger     Kind = "integer"
	KindBigint      Kind = "bigint"
	KindReal        Kind = "real"
	KindDouble      Kind = "double"
	KindDecimal     Kind = "decimal"
	KindText        Kind = "text"
	KindDate        Kind = "date"
	KindTimestamp   Kind = "timestamp"
	KindTimestampTZ Kind = "timestamptz"
	KindJSON        Kind = "json"
	KindList        Kind = "list"
	KindStruct      Kind = "struct"

	KindTinyint   Kind = "tinyint"
	KindSmallint  Kind = "smallint"
	KindUTinyint  Kind = "utinyint"
	KindUSmallint Kind = "usmallint"
	KindUInteger  Kind = "uinteger"
	KindUBigint   Kind = "ubigint"
	KindFloat16   Kind = "float16"
	KindEnum      Kind = "enum"
	KindUUID      Kind = "uuid"
	KindBlob      Kind = "blob"  // bytes, spelled as a Parquet tap spells them
	KindBytea     Kind = "bytea" // bytes, spelled as a Postgres tap spells them
	KindTime      Kind = "time"
	KindTimeTZ    Kind = "timetz"
	KindInt96     Kind = "int96" // the legacy timestamp of Spark and Impala
	KindInterval  Kind = "interval"
	KindNull      Kind = "null" // holds no value; pyarrow gives this type to the elements of empty lists
	KindMap       Kind = "map"
)

// Origin says where a field's type comes from, which decides what fits it. The values appear in stored schemas.
type Origin string

const (
	originSample  Origin = ""
	OriginInput   Origin = "input"
	OriginColumns Origin = "columns"
)

// typeAliases maps the type names of other tools to kinds.
var typeAliases = map[string]Kind{
	"bool": KindBoolean, "int32": KindInteger, "int": KindBigint, "int64": KindBigint, "float": KindDouble, "float64": KindDouble,
	"float32": KindReal, "string": KindText, "varchar": KindText,
}

// Field is the type of a field that is written to Parquet, along with any nested fields. Every field is nullable.
// The exported fields are the form in which a sink stores its schema.
type Field struct {
	Name   string   `json:"name,omitempty"`
	Kind   Kind     `json:"kind"`             // "" during inference, while only nulls have been seen
	Fields []*Field `json:"fields,omitempty"` // the fields of a struct, the one element of a list, or a map's key and value

	Precision int `json:"precision,omitempty"` // the total digits of a decimal
	Scale     int `json:"scale,omitempty"`     // the digits after its point

	SecondDigits int `json:"second_digits,omitempty"` // 3 or 9 for a time in milliseconds or nanoseconds; 0 means microseconds
	Width        int `json:"width,omitempty"`         // the bytes of each value of a blob; 0 if that varies

	// Shape is set in a list whose values in the sample were all arrays of that shape. See IsTensor.
	Shape []int `json:"shape,omitempty"`

	// Placeholder is set in a JSON field whose type is still unknown. It is KindNull if the sample had only nulls, and KindList or
	// KindStruct if it had only empty ones.
	Placeholder Kind `json:"placeholder,omitempty"`

	// Origin is set only in a sink with `types: input`, where the root has OriginInput too.
	Origin Origin `json:"origin,omitempty"`
	// Arrow is what such a sink copies from the Arrow schema of its input.
	Arrow ArrowTraits `json:"arrow,omitzero"`

	indexByName map[string]int // index into Fields
	observed    observations   // what inference has seen of the field's values
	// isLegacyTimestamp is set if the type is from an input that marks the column only with a converted type.
	isLegacyTimestamp bool
}

// AddField appends f to the fields of s, under the given name.
func (s *Field) AddField(name string, f *Field) {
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
	_, err := Parse(name, 0)
	return err
}

var (
	decimalType     = regexp.MustCompile(`^decimal\( *(\d+) *, *(\d+) *\)$`)
	preciseTimeType = regexp.MustCompile(`^(time(?:stamp)?(?:tz)?)\(([369])\)$`)
)

// Parse parses a declared type, such as "text[]" or "decimal(18,2)". depth is its nesting depth.
func Parse(text string, depth int) (*Field, error) {
	text = strings.TrimSpace(text)
	lower := strings.ToLower(text)
	if depth > maxNestingDepth {
		return nil, fmt.Errorf("types nest at most %d deep: use json", maxNestingDepth)
	}
	if inner, ok := strings.CutSuffix(text, "[]"); ok {
		element, err := Parse(inner, depth+1)
		return &Field{Kind: KindList, Fields: []*Field{element}}, err
	}
	if strings.HasPrefix(lower, "struct(") && strings.HasSuffix(lower, ")") {
		return parseStruct(text[len("struct("):len(text)-1], depth)
	}
	if m := decimalType.FindStringSubmatch(lower); m != nil {
		s := &Field{Kind: KindDecimal}
		s.Precision, _ = strconv.Atoi(m[1]) // On overflow, the result is the largest int.
		s.Scale, _ = strconv.Atoi(m[2])
		if s.Precision < 1 || s.Precision > MaxDecimalPrecision || s.Scale > s.Precision {
			return nil, fmt.Errorf("a decimal has 1 to %d digits, of which some follow the point, as in decimal(18,2)", MaxDecimalPrecision)
		}
		return s, nil
	}
	if m := preciseTimeType.FindStringSubmatch(lower); m != nil {
		return &Field{Kind: Kind(m[1]), SecondDigits: map[string]int{"3": 3, "9": 9}[m[2]]}, nil
	}
	if k, ok := typeAliases[lower]; ok {
		return &Field{Kind: k}, nil
	}
	// Accept the name if it is that of a primitive kind. Only those have a valid Type in their Parquet schema element.
	if s := (&Field{Kind: Kind(lower)}); s.SchemaElement().Type.Valid {
		return s, nil
	}
	return nil, errUnknownType
}

// parseStruct parses the field list of a struct type, such as "a text, b decimal(9,2)".
func parseStruct(fields string, depth int) (*Field, error) {
	s := &Field{Kind: KindStruct}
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
			f, err := Parse(text, depth+1)
			if err != nil {
				return nil, err
			}
			if _, exists := s.indexByName[name]; exists {
				return nil, fmt.Errorf("the struct has the field %q twice", name)
			}
			s.AddField(name, f)
			start = i + 1
		}
	}
	if parenDepth != 0 {
		return nil, errUnknownType
	}
	return s, nil
}

// IsValid reports whether the field can be written. It checks schemas that come from storage or from existing files.
func (s *Field) IsValid(depth int) bool {
	if s == nil || depth > maxNestingDepth+1 || s.Precision > MaxDecimalPrecision || s.Scale < 0 || s.Scale > s.Precision {
		return false
	}
	if s.Width < 0 || s.Width > maxBlobWidth {
		return false
	}
	for _, f := range s.Fields {
		if !f.IsValid(depth + 1) {
			return false
		}
	}
	if !s.hasValidShape() {
		return false
	}
	if len(s.Fields) == 0 {
		return s.SchemaElement().Type.Valid
	}
	return s.Kind == KindStruct || s.Kind == KindList && len(s.Fields) == 1 || s.Kind == KindMap && len(s.Fields) == 2
}

// TypeName returns the field's type for a message, in the syntax of a declaration where there is one.
func (s *Field) TypeName() string {
	switch {
	case s.Kind == KindDecimal:
		return fmt.Sprintf("decimal(%d,%d)", s.Precision, s.Scale)
	case s.Arrow.DurationTick != 0:
		return fmt.Sprintf("duration(%s)", s.Arrow.DurationTick)
	case s.SecondDigits > 0 || s.Width > 0:
		return fmt.Sprintf("%s(%d)", s.Kind, s.SecondDigits+s.Width)
	case s.Kind == KindList:
		return s.Fields[0].TypeName() + "[]"
	case len(s.Fields) == 0:
		return string(s.Kind)
	}
	var fields []string
	for _, f := range s.Fields {
		fields = append(fields, f.Name+" "+f.TypeName())
	}
	return fmt.Sprintf("%s(%s)", s.Kind, strings.Join(fields, ", "))
}

// Lookup returns the field of a struct that has the given name, or nil. s may be nil.
func (s *Field) Lookup(name string) *Field {
	if s == nil {
		return nil
	}
	if s.indexByName == nil { // The schema was decoded from JSON.
		s.indexByName = make(map[string]int, len(s.Fields))
		for i, f := range s.Fields {
			s.indexByName[f.Name] = i
		}
	}
	if i, found := s.indexByName[name]; found {
		return s.Fields[i]
	}
	return nil
}

// ArrowTraits is what Arrow's schema adds to the Parquet type of a field. The size of offsets, as in large_string, changes no
// value and is left out.
type ArrowTraits struct {
	TimeZone          string        `json:"time_zone,omitempty"`
	DurationTick      time.Duration `json:"duration_tick,omitempty"` // the unit of a bigint that is a duration
	IsCategorical     bool          `json:"categorical,omitempty"`
	Length            int           `json:"length,omitempty"` // of each list; 0 if that varies
	Extension         string        `json:"extension,omitempty"`
	ExtensionMetadata string        `json:"extension_metadata,omitempty"` // in base64
	// Metadata has the field's other keys, as a JSON array of pairs in base64.
	Metadata string `json:"metadata,omitempty"`
	// Feature is what Hugging Face's datasets has written about a top-level column, and ClassLabels the names of its classes.
	Feature     string `json:"feature,omitempty"`
	ClassLabels string `json:"class_labels,omitempty"`
}

// unify keeps the traits that two inputs share. It reports false if their units, extension types or class labels differ.
func (t *ArrowTraits) unify(other ArrowTraits) bool {
	if t.TimeZone != other.TimeZone {
		t.TimeZone = ""
	}
	if t.Length != other.Length {
		t.Length = 0
	}
	t.IsCategorical = t.IsCategorical && other.IsCategorical
	if t.Metadata != other.Metadata {
		t.Metadata = ""
	}
	hasSameLabels := t.ClassLabels == other.ClassLabels
	if !hasSameLabels || t.ClassLabels == "" && t.Feature != other.Feature { // Releases of datasets spell the same labels differently.
		t.Feature, t.ClassLabels = "", ""
	}
	return hasSameLabels && t.DurationTick == other.DurationTick && t.Extension == other.Extension && t.ExtensionMetadata == other.ExtensionMetadata
}

// SetTraits gives s and each field within it the traits of its path, or none.
func (s *Field) SetTraits(path string, traitsByPath map[string]ArrowTraits) {
	s.Arrow = traitsByPath[path]
	for _, f := range s.Fields {
		f.SetTraits(ChildPath(path, f.Name), traitsByPath)
	}
}

// ParseColumns returns a struct of the declared columns.
func ParseColumns(columns []connector.Column) *Field {
	root := &Field{Kind: KindStruct}
	for _, c := range columns {
		s, err := Parse(c.Type, 0) // at nesting depth 0
		if err != nil {
			s = &Field{Kind: KindJSON} // JSON can hold any value.
		}
		root.AddField(c.Name, s)
	}
	return root
}

// FindMissingField returns the name of a field that old has and s lacks, at any depth, or "" if there is none.
func (s *Field) FindMissingField(old *Field) string {
	// If the type has changed, there are no fields to compare, and none can be lost silently. Either the new type holds the
	// entire old value, as a JSON column does, or the conversion of that value will fail.
	if s.Kind != old.Kind {
		return ""
	}
	for _, f := range old.Fields {
		own := s.Lookup(f.Name)
		if own == nil {
			return f.Name
		}
		name := own.FindMissingField(f)
		if name != "" {
			return name
		}
	}
	return ""
}
