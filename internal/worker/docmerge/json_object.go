package docmerge

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
	"weir/stream"
)

// jsonMember is one member, or field, of a JSON object.
type jsonMember struct {
	key            string // the member's name, without quotes and with its escapes decoded
	rawName, value string // raw JSON text, with quotes and escapes
}

// jsonObject holds members in the order in which their names first appeared. For duplicate names, the last value wins.
type jsonObject struct {
	members []jsonMember
	index   map[string]int // maps a key to its position in members; nil while there are at most maxLinearSearchMembers
	// knownNames counts the members whose names are still in the capacity of members after a Reset. The next object usually
	// has the same names, which then need neither parsing nor a search for duplicates. Any other name sets it to 0.
	knownNames int
}

// maxLinearSearchMembers is the number of members up to which a linear search is faster than building a map.
const maxLinearSearchMembers = 32

// parseValues splits a record's body into its JSON values.
func parseValues(r *stream.Record) ([][]byte, error) {
	texts, ok := jsonl.Values(r.Body)
	if !ok {
		return nil, notJSONError(r, "value")
	}
	return texts, nil
}

// parseObjects is like parseValues, but requires every value to be an object.
func parseObjects(r *stream.Record) ([][]byte, error) {
	texts, ok := jsonl.Values(r.Body)
	if !ok || slices.ContainsFunc(texts, func(text []byte) bool { return text[0] != '{' }) {
		return nil, notJSONError(r, "object")
	}
	return texts, nil
}

// notJSONError reports that the role which produced r did not give the expected JSON, such as an object.
func notJSONError(r *stream.Record, expected string) error {
	return fmt.Errorf("role %s gave no JSON %s: %.80q%s", r.From, expected, r.Body, jsonl.ErrorHint(r.Body))
}

// parseMergeInput parses one input of a merge role, and returns the members of all JSON objects in it. If two objects
// have different values for the same member, they are evidently separate documents in one record, and that is an error.
func parseMergeInput(r *stream.Record) (jsonObject, error) {
	var o jsonObject
	if o.TryAddMembers(r.Body) {
		return o, nil
	}
	o = jsonObject{}
	texts, err := parseObjects(r)
	if err == nil && len(texts) == 0 {
		err = notJSONError(r, "object")
	}
	for _, text := range texts {
		earlierMembers := slices.Clone(o.members)
		o.AddMembers(text)
		for i, m := range earlierMembers {
			if canonicalJSON(m.value) != canonicalJSON(o.members[i].value) {
				return o, fmt.Errorf("role %s gave %d documents as one record, with several values of %s: use merge: array, or %s",
					r.From, len(texts), m.rawName, splitDocumentsHint)
			}
		}
	}
	return o, err
}

// AddMembers adds the members of text, which must be a valid JSON object.
func (o *jsonObject) AddMembers(text []byte) { o.scan(text, func([]byte) bool { return true }) }

// TryAddMembers adds the members of text if it is exactly one JSON object, without surrounding white space. Otherwise
// it returns false, and leaves o in an undefined state.
//
// With a separate pass for validation, a run with `output: merge` and batches takes 1.25 times the CPU time.
func (o *jsonObject) TryAddMembers(text []byte) bool { return o.scan(text, jsonl.Valid) }

// scan adds the members of text, and reports whether text is exactly one valid JSON object. It checks simple values
// itself, in the same pass. It passes arrays, nested objects and strings with escapes to isValid.
func (o *jsonObject) scan(text []byte, isValid func([]byte) bool) bool {
	if len(text) < 2 || text[0] != '{' {
		return false
	}
	if o.members == nil {
		o.members = make([]jsonMember, 0, initialMemberCapacity)
	}
	textString, pos := string(text), 1
	// peekNonSpace advances pos past white space, and returns the byte there, or 0 at the end of the text.
	peekNonSpace := func() byte {
		for ; pos < len(text); pos++ {
			if c := text[pos]; !rawjson.IsWhitespace(c) {
				return c
			}
		}
		return 0
	}
	nextValue := func() string {
		peekNonSpace()
		size := rawjson.ScalarLength(text[pos:]) // 0 for a value that needs full validation
		if size == 0 {
			if first := rawjson.FirstValue(text[pos:]); isValid(first) {
				size = len(first)
			}
		}
		pos += size
		return textString[pos-size : pos]
	}
	if peekNonSpace() == '}' {
		return pos == len(text)-1
	}
	for {
		peekNonSpace()
		rawName := o.expectedName()
		isExpected := rawName != "" && strings.HasPrefix(textString[pos:], rawName)
		if isExpected {
			pos += len(rawName)
		} else {
			rawName = nextValue()
		}
		if rawName == "" || rawName[0] != '"' || peekNonSpace() != ':' {
			return false
		}
		pos++
		switch value := nextValue(); {
		case value == "":
			return false
		case isExpected:
			o.members = o.members[:len(o.members)+1]
			o.members[len(o.members)-1].value = value
		default:
			o.put(jsonMember{decodeName(rawName), rawName, value})
		}
		if c := peekNonSpace(); c != ',' {
			return c == '}' && pos == len(text)-1
		}
		pos++
	}
}

// expectedName returns the raw name that the next member had before the last Reset, or "" if that is not known.
func (o *jsonObject) expectedName() string {
	if next := len(o.members); next < o.knownNames {
		return o.members[:next+1][next].rawName
	}
	return ""
}

// decodeName returns the key for the raw name of a member.
func decodeName(rawName string) string {
	if strings.IndexByte(rawName, '\\') >= 0 {
		return string(fieldpath.AppendUnquoted(nil, []byte(rawName)))
	}
	return rawName[1 : len(rawName)-1]
}

// initialMemberCapacity is the capacity with which an object's members are first allocated.
const initialMemberCapacity = 12

// IndexOf returns the index of the member with the given key, or -1.
func (o *jsonObject) IndexOf(key string) int {
	if o.index == nil {
		for i := range o.members {
			if o.members[i].key == key {
				return i
			}
		}
	} else if i, ok := o.index[key]; ok {
		return i
	}
	return -1
}

// put adds a member, or replaces the one with the same key, and returns its index.
func (o *jsonObject) put(m jsonMember) int {
	if i := o.IndexOf(m.key); i >= 0 {
		o.members[i] = m
		return i
	}
	o.members, o.knownNames = append(o.members, m), 0
	if len(o.members) > maxLinearSearchMembers {
		if o.index == nil {
			o.index = make(map[string]int, 2*maxLinearSearchMembers)
		}
		// Index the members that the map lacks: all of them if it is new, and otherwise only m.
		for i := len(o.index); i < len(o.members); i++ {
			o.index[o.members[i].key] = i
		}
	}
	return len(o.members) - 1
}

// CopyFrom replaces the contents of o with a copy of other.
func (o *jsonObject) CopyFrom(other *jsonObject) {
	*o = jsonObject{members: append(o.members[:0], other.members...), index: maps.Clone(other.index)}
}

// Encode returns the object as one line of JSON.
func (o *jsonObject) Encode() []byte { return o.AppendEncoded(make([]byte, 0, o.encodedSize())) }

// encodedSize returns the length of the members and their punctuation.
func (o *jsonObject) encodedSize() int {
	size := 1
	for i := range o.members {
		size += len(o.members[i].rawName) + len(o.members[i].value) + 2
	}
	return max(size, len("{}"))
}

// AppendEncoded is like Encode, but uses the buffer out, which must be empty.
func (o *jsonObject) AppendEncoded(out []byte) []byte {
	out = append(out, '{')
	for i := range o.members {
		if i > 0 {
			out = append(out, ',')
		}
		out = append(append(append(out, o.members[i].rawName...), ':'), o.members[i].value...)
	}
	return jsonl.ToSingleLine(append(out, '}'))
}

// splitDocumentsHint tells the user how to turn the documents of one record into separate records.
const splitDocumentsHint = "put a step {jq: .} before the fork, which makes a record of each"

// Reset empties the object, and keeps its buffer.
func (o *jsonObject) Reset() {
	*o = jsonObject{members: o.members[:0], knownNames: min(len(o.members), maxLinearSearchMembers)}
}

// SetField adds or replaces a member, whose value is JSON text.
func (o *jsonObject) SetField(name string, value []byte) {
	rawName, _ := json.Marshal(name) // encoding a string cannot fail
	o.put(jsonMember{name, string(rawName), string(value)})
}

// AppendValue appends the JSON text of a field's value, which is null if there is no such field.
func (o *jsonObject) AppendValue(dst []byte, key string) []byte {
	if i := o.IndexOf(key); i >= 0 {
		return append(dst, o.members[i].value...)
	}
	return append(dst, "null"...)
}
