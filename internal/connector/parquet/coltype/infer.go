package coltype

// This file infers the types of columns from sample rows. It does no I/O.

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/record/docbuffer"
)

const (
	// maxInferredFields is the most fields that are inferred for one JSON object. A row with a further one is rejected.
	maxInferredFields = 2000
	// maxInputColumns replaces maxInferredFields for the rows of a sink with `types: input`, which must have all of a table.
	maxInputColumns = 50_000
	// MaxColumnsPerField is the most leaf columns that are inferred for one field. An object with more is most likely a
	// map, and is stored as JSON.
	MaxColumnsPerField = 200
)

// observations is what inference has seen of a field. The values are slices of the sample.
type observations struct {
	numbers   numberStats
	first     []byte // the value that gave the field its kind
	nonFinite []byte // a string that spells NaN or an infinity, and so fits both text and a double
	// hasNaN and hasInfinity are set for those numbers of a function. Beside other values than numbers, NaN stands for null.
	hasNaN, hasInfinity bool
	hasNull             bool
	maxFields           int // replaces maxInferredFields, unless it is 0
	// buffers has the values that are bytes or arrays, for resolveBuffers.
	buffers []*docbuffer.Buffer
	typed   typedValues
	isTyped bool // the field has the type of those
	// fallbackReason says why the field has become JSON.
	fallbackReason string
}

// Infer returns a struct with the fields of those lines that are JSON objects, in types that hold all their values.
// isTable lifts the limit on their number to maxInputColumns.
func Infer(lines [][]byte, buffers *docbuffer.Set, isTable bool) *Field {
	root := observeLines(lines, buffers, isTable)
	for _, f := range root.Fields {
		f.finishInference()
	}
	return root
}

// observeLines returns a struct with the fields of those lines that are JSON objects. Each field needs finishInference.
func observeLines(lines [][]byte, buffers *docbuffer.Set, isTable bool) *Field {
	root := &Field{Kind: KindStruct}
	if isTable {
		root.observed.maxFields = maxInputColumns
	}
	for _, line := range lines {
		if line = jsonl.FixUnicode(jsonl.Trim(line)); jsonl.Valid(line) && line[0] == '{' {
			root.observe(line, buffers, 0) // 0 is the nesting depth.
		}
	}
	root.resolveBuffers(0)
	return root
}

// kindOf returns the kind of a valid, non-null JSON value. finishInference decides later whether a double preserves the
// digits of the field's numbers.
func kindOf(value []byte) Kind {
	switch value[0] {
	case '{':
		return KindStruct
	case '[':
		return KindList
	case '"':
		return KindText
	case 't', 'f':
		return KindBoolean
	}
	if _, err := strconv.ParseInt(string(value), 10, 64); err == nil {
		return KindBigint
	}
	return KindDouble
}

// observe widens the inferred type so that it also holds value, which must be valid JSON. Conflicting types widen to
// JSON.
func (s *Field) observe(value []byte, buffers *docbuffer.Set, depth int) {
	if value[0] == 'n' || s.Kind == KindJSON {
		s.observed.hasNull = s.observed.hasNull || value[0] == 'n'
		return
	}
	if v, isTyped := buffers.TypedValue(value); isTyped {
		s.observeTyped(v, depth)
		return
	}
	if b := buffers.Lookup(value); b != nil && b.IsNaN() {
		s.observed.hasNaN = true
		return
	} else if b != nil && b.Kind == docbuffer.Number {
		value, s.observed.hasInfinity = JSONOfBuffer(b), true
	} else if b != nil {
		if times, marker := ExpandTimes(b); times != nil {
			s.observe(times, marker, depth)
		} else {
			s.observed.buffers = append(s.observed.buffers, b)
		}
		return
	}
	s.observed.typed.hasPlainValue = true
	if isNonFinite(value) {
		s.observed.nonFinite = value
		return
	}
	k := kindOf(value)
	if k == KindStruct && depth > 0 && (s.Kind == KindMap || len(s.Fields) == 0 && hasTypedName(value, buffers)) {
		if k = KindMap; s.Kind == KindStruct { // The earlier objects were empty.
			s.Kind = KindMap
		}
	}
	if k == KindBigint || k == KindDouble {
		s.observed.numbers.observe(value)
	}
	switch mixesIntAndFloat := k == KindBigint && s.Kind == KindDouble || k == KindDouble && s.Kind == KindBigint; {
	case depth > maxNestingDepth:
		s.fallBackToJSON(fmt.Sprintf("it is nested more than %d deep", maxNestingDepth))
		return
	case s.Kind == "":
		s.Kind, s.observed.first = k, value
	case mixesIntAndFloat:
		s.Kind = KindDouble
	case s.Kind != k:
		s.fallBackToJSON(describeConflict(s.observed.first, value))
		return
	}
	// For an array, Members yields all elements with an empty name, so they widen the list's single element type.
	for name, child := range fieldpath.Members(value) {
		if k == KindMap {
			s.observeEntry(AppendString(nil, name), child, buffers, depth+1)
			continue
		}
		name = UntypedName(name, buffers)
		i, known := s.indexByName[string(name)]
		if !known && len(s.Fields) == cmp.Or(s.observed.maxFields, maxInferredFields) {
			continue
		}
		if !known {
			i = len(s.Fields)
			s.AddField(string(name), new(Field))
		}
		s.Fields[i].observe(child, buffers, depth+1)
	}
}

func (s *Field) observeEntry(key, value []byte, buffers *docbuffer.Set, depth int) {
	if len(s.Fields) == 0 {
		s.AddField("key", new(Field))
		s.AddField("value", new(Field))
	}
	s.Fields[0].observe(key, buffers, depth)
	s.Fields[1].observe(value, buffers, depth)
}

// hasTypedName reports whether an object stands for a dict or a map with a key that is not text.
func hasTypedName(object []byte, buffers *docbuffer.Set) bool {
	if !buffers.HasTypedValues() {
		return false
	}
	for name := range fieldpath.Members(object) {
		if len(UntypedName(name, buffers)) != len(name) {
			return true
		}
	}
	return false
}

// UntypedName returns the unescaped name of a member as text, also if it is a typed value.
func UntypedName(name []byte, buffers *docbuffer.Set) []byte {
	if buffers == nil || !bytes.HasPrefix(name, []byte("weir-")) {
		return name
	}
	return fieldpath.AppendUnquoted(nil, buffers.Untyped(AppendString(nil, name)))
}

func describeConflict(a, b []byte) string { return fmt.Sprintf("it has both %.60s and %.60s", a, b) }

func (s *Field) fallBackToJSON(reason string) {
	*s = Field{Name: s.Name, Kind: KindJSON, observed: observations{fallbackReason: reason}}
}

// finishInference chooses the final type of a field, and returns its number of leaf columns. If the samples revealed no
// type, the field becomes JSON, which accepts any value.
func (s *Field) finishInference() (columns int) {
	for s.IsTensor() && s.Fields[0].Kind == KindList {
		s.Fields = s.Fields[0].Fields
	}
	if s.observed.hasNaN && (s.Kind == "" && s.observed.nonFinite == nil || s.Kind == KindBigint && !s.observed.numbers.exceedsDouble) {
		s.Kind = KindDouble
	}
	if s.observed.hasInfinity && s.Kind == "" {
		s.Kind = KindDouble
	}
	seen := s.observed
	switch {
	case seen.nonFinite != nil && (s.Kind == "" || s.Kind == KindText):
		s.Kind = KindText
	case seen.nonFinite != nil && (s.Kind == KindBigint || s.Kind == KindDouble) && !seen.numbers.exceedsDouble:
		s.Kind = KindDouble
	case seen.nonFinite != nil:
		s.fallBackToJSON(describeConflict(seen.first, seen.nonFinite))
	case s.Kind == KindDouble && seen.numbers.exceedsDouble:
		if decimal := seen.numbers.decimalType(int128Precision); decimal != nil {
			s.Kind, s.Precision, s.Scale = KindDecimal, decimal.Precision, decimal.Scale
		} else {
			s.fallBackToJSON(fmt.Sprintf("its numbers need more than %d digits", int128Precision))
		}
	}
	for _, f := range s.Fields {
		columns += f.finishInference()
	}
	if s.Kind == KindMap && s.Fields[0].Kind == KindJSON { // The keys have several types.
		*s.Fields[0] = Field{Name: "key", Kind: KindText}
	}
	switch {
	case columns > MaxColumnsPerField:
		s.fallBackToJSON(fmt.Sprintf("it has more than %d nested fields", MaxColumnsPerField))
	case columns == 0 && !s.SchemaElement().Type.Valid:
		placeholder := cmp.Or(s.Kind, KindNull)
		s.fallBackToJSON("it is null or empty in all of the first rows")
		s.Placeholder = placeholder
	default:
		return max(columns, 1)
	}
	return 1
}

// FallbackReason says why inference has made the field JSON, or is "".
func (s *Field) FallbackReason() string { return s.observed.fallbackReason }
