package docbuffer

// A typed value is a small value whose type JSON would lose, such as a timestamp or a decimal. Millions of rows have one, so it
// gets no buffer of its own. Its reference holds the entire value, and refers to a Marker, which is a buffer without data that all
// typed values of a record share:
//
//	"weir-typed:MARKER TYPE SPELLING DETAIL | TEXT"   if its JSON is the string "TEXT"
//	"weir-typed:MARKER TYPE SPELLING DETAIL = TEXT"   if its JSON is anything else, which is then escaped to give TEXT
//
// There are no spaces. MARKER has 16 hexadecimal digits, and TYPE and SPELLING have one byte each. The name of a member may be a
// reference of the first form, for a dict or a map whose keys are not text. References are stored, so their form must never change.

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/base/rawjson"
)

// Type is the type of a typed value.
type Type byte

// The types. A receiver that does not know a type, or cannot hold a value, takes the value's JSON.
const (
	// Timestamp has the text of ISO 8601, with a T or a space, and with an offset unless it is local time. Its detail is a list with
	// commas: the name of its zone or "", and then any of the flags "fold" (the later of two equal wall times) and "pandas".
	Timestamp Type = 'T'
	Date      Type = 'D'
	Time      Type = 't' // of day, with the detail of a Timestamp
	// Duration has the text of ISO 8601, such as -P1DT0.5S, in which a year has 365 days. If a tap has spelled it otherwise, that
	// form is its detail.
	Duration Type = 'P'
	// Decimal is a number, or a string with one. If its text has lost zeros at the end, its detail is the number of digits after the point.
	Decimal Type = 'N'
	UUID    Type = 'U'
	Float   Type = 'F' // a number that would pass for an integer, or the string NaN, Infinity or -Infinity
	// EnumMember has the JSON of its value. Its detail is module:class:member, each with the percent-encoding of a URL.
	EnumMember Type = 'E'
	// Literal is a name whose text is the JSON of a number, a boolean or null.
	Literal Type = 'L'
	// SpelledBytes has the text of AppendSpelledBytes, or of a bytea of Postgres. It is for values that are too short to be worth a buffer.
	SpelledBytes Type = 'B'
)

// Spelling names the rules by which the JSON of a typed value was written.
type Spelling byte

// The spellings.
const (
	AsPython   Spelling = 'p' // "2026-01-02T03:04:05.500000+00:00", and a decimal is a string
	AsParquet  Spelling = 'q' // "2026-01-02 03:04:05.5+00", and a decimal is a number
	AsPostgres Spelling = 'g' // "2026-01-02T03:04:05.5+00:00", and a decimal is a number
	AsPydantic Spelling = 'z' // "2026-01-02T03:04:05.500000Z", and a decimal is a string
)

const (
	typedPrefix      = `"weir-typed:`
	markerBytes      = 8
	typedHeaderBytes = len(typedPrefix) + 2*markerBytes

	beforeString, beforeOtherJSON = '|', '='
)

// Marker is what makes the references of typed values valid. It is the start of each: a quote, a prefix and an ID.
type Marker [typedHeaderBytes]byte

// NewMarker returns the marker for a seed, which the author of the record's other text must not know. A hash of that text will do.
func NewMarker(seed uint64) Marker {
	return markerOf(binary.BigEndian.AppendUint64(nil, xxh3.HashSeed(nil, seed)))
}

func markerOf(id []byte) (m Marker) {
	hex.Encode(m[copy(m[:], typedPrefix):], id[:markerBytes])
	return m
}

// Marker returns the first marker of s, or else the one for seed. Whoever adds typed values to a record uses the result, so that
// equal values have equal references.
func (s *Set) Marker(seed uint64) Marker {
	if b := s.firstMarker(); b != nil {
		return markerOf(b.ID[:])
	}
	return NewMarker(seed)
}

func (s *Set) firstMarker() *Buffer {
	for i := 0; s != nil && i < len(s.buffers); i++ {
		if s.buffers[i].Kind == Typed {
			return &s.buffers[i]
		}
	}
	return nil
}

// HasTypedValues reports whether s has a marker.
func (s *Set) HasTypedValues() bool { return s.firstMarker() != nil }

// Buffer returns the buffer that the Set of a record needs for the references of m.
func (m *Marker) Buffer() Buffer {
	b := Buffer{Descriptor: Descriptor{Kind: Typed}}
	_, _ = hex.Decode(b.ID[:], m[len(typedPrefix):]) // markerOf has written these digits.
	return b
}

// AppendValue appends the reference for a value with the given JSON. detail must have no quote, backslash, | or =.
func (m *Marker) AppendValue(dst []byte, t Type, spelling Spelling, detail string, json []byte) []byte {
	dst = append(append(append(dst, m[:]...), byte(t), byte(spelling)), detail...)
	if json[0] == '"' {
		return append(append(dst, beforeString), json[1:]...)
	}
	return append(rawjson.Sanitized.AppendEscaped(append(dst, beforeOtherJSON), json), '"')
}

func (m *Marker) appendValue(dst []byte, v Value) []byte {
	separator := byte(beforeOtherJSON)
	if v.IsString {
		separator = beforeString
	}
	dst = append(append(append(dst, m[:]...), byte(v.Type), byte(v.Spelling)), v.Detail...)
	return append(append(append(dst, separator), v.Text...), '"')
}

// Value is a typed value. Its slices are parts of its reference.
type Value struct {
	Type     Type
	Spelling Spelling
	Detail   []byte
	Text     []byte // its JSON without any quotes around it, and with the escapes of a string
	IsString bool   // its JSON is a string
}

// TypedValue returns the typed value for which a JSON value, or the name of a member with its quotes, stands.
func (s *Set) TypedValue(json []byte) (_ Value, ok bool) {
	if s == nil {
		return Value{}, false
	}
	if marker, end := s.typedReferenceAt(json); marker == nil || end != len(json) {
		return Value{}, false
	}
	return parseValue(json), true
}

// typedReferenceAt returns the marker and the length of the reference with which text starts, or nil.
func (s *Set) typedReferenceAt(text []byte) (marker *Buffer, end int) {
	const minBytes = typedHeaderBytes + len(`Tp|"`)
	if len(text) < minBytes || !bytes.HasPrefix(text, []byte(typedPrefix)) {
		return nil, 0
	}
	var id ID
	if _, err := hex.Decode(id[:], text[len(typedPrefix):typedHeaderBytes]); err != nil {
		return nil, 0
	}
	marker, end = s.find(id), rawjson.StringEnd(text, 0)
	if marker == nil || marker.Kind != Typed || end < minBytes || textSeparator(text[:end]) < 0 {
		return nil, 0
	}
	return marker, end
}

// textSeparator returns the offset of the byte between the detail and the text of a reference, or -1.
func textSeparator(reference []byte) int {
	for i := typedHeaderBytes + 2; i < len(reference); i++ {
		if reference[i] == beforeString || reference[i] == beforeOtherJSON {
			return i
		}
	}
	return -1
}

func parseValue(reference []byte) Value {
	separator := textSeparator(reference)
	return Value{
		Type: Type(reference[typedHeaderBytes]), Spelling: Spelling(reference[typedHeaderBytes+1]),
		Detail: reference[typedHeaderBytes+2 : separator], Text: reference[separator+1 : len(reference)-1],
		IsString: reference[separator] == beforeString,
	}
}

// AppendJSON appends what a role that needs text gets for v.
func (v Value) AppendJSON(dst []byte) []byte {
	if v.IsString {
		return append(append(append(dst, '"'), v.Text...), '"')
	}
	return rawjson.AppendUnescaped(dst, v.Text)
}

// Untyped returns text with the JSON of each typed value in place of its reference. Other references stay. The result may be text.
func (s *Set) Untyped(text []byte) []byte {
	if !s.HasTypedValues() {
		return text
	}
	result, copied := make([]byte, 0, len(text)), 0
	for r := range s.references(text) {
		if r.buffer.Kind == Typed {
			result, copied = r.value(text).AppendJSON(append(result, text[copied:r.start]...)), r.end
		}
	}
	return append(result, text[copied:]...)
}

// UntypedBytes returns the length of the result of Untyped. That is what counts toward record-max and the size of a block, so
// that types never change where a record ends.
func (s *Set) UntypedBytes(text []byte) int {
	size := len(text)
	if !s.HasTypedValues() {
		return size
	}
	var scratch [64]byte
	for r := range s.references(text) {
		if r.buffer.Kind == Typed {
			size += len(r.value(text).AppendJSON(scratch[:0])) - (r.end - r.start)
		}
	}
	return size
}

// HasOnlyTypedValues reports whether s has nothing but markers. Text with its references can always become JSON.
func (s *Set) HasOnlyTypedValues() bool {
	return s != nil && !slices.ContainsFunc(s.buffers, func(b Buffer) bool { return b.Kind != Typed })
}
