package lookup

// The lookup step joins each line with the row of a lookup file that has the same key. This file defines when the value
// from a line matches the key of a row. Values are matched by their text, because CSV has no types. A key that is an
// array or object is flattened into a sequence of parts.

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/expr/jq"
	"weir/internal/record/rowtype"
	"weir/internal/step/kind"
)

// Delimiters within keys. These bytes never occur in UTF-8.
const (
	// partTerminator follows each part in the key of an array or object.
	partTerminator = "\xff"
	// structureMarker starts a part that represents a bracket or a member name.
	structureMarker = "\xfe"
)

// AppendKey appends the text by which a value is matched. The string "7" and the number 7 have the same key. Arrays and
// objects are matched element by element.
//
// AppendKey reports false for a value that matches nothing. As in SQL, that applies to null and to anything that contains
// null. It also applies to what kind.IsValidKey rejects: the empty string, and an array or object that contains nothing
// else. Filters produce such values for missing fields.
func AppendKey(dst []byte, v jq.Value) ([]byte, bool) {
	switch v.Kind() {
	case jq.String:
		return v.AppendText(dst), kind.IsValidKey(v.RawJSON())
	case jq.Array, jq.Object:
		canonicalJSON := v.AppendKey(nil) // Unlike this function, the method of jq.Value appends JSON.
		ok := kind.IsValidKey(canonicalJSON)
		for _, part := range appendKeyParts(make([]keyPart, 0, 8), canonicalJSON) {
			dst = append(append(dst, part.text...), partTerminator...)
			ok = ok && part.jsonType != jq.Null
		}
		return dst, ok
	}
	return v.AppendKey(dst), kind.IsValidKey(v.RawJSON())
}

// keyPart is one scalar, bracket or member name in a flattened key.
type keyPart struct {
	text     string
	jsonType jq.Kind
}

// appendKeyParts flattens canonical JSON, and appends its parts.
func appendKeyParts(parts []keyPart, value []byte) []keyPart {
	k := jq.KindOf(value)
	if k != jq.Array && k != jq.Object {
		return append(parts, keyPart{string(fieldpath.AppendUnquoted(nil, value)), k})
	}
	parts = append(parts, keyPart{structureMarker + "[", k})
	for name, member := range fieldpath.Members(value) {
		if k == jq.Object {
			parts = append(parts, keyPart{structureMarker + ":" + string(name), k})
		}
		parts = appendKeyParts(parts, member)
	}
	return append(parts, keyPart{structureMarker + "]", k})
}

// splitKey returns the text of each part of a key.
func splitKey(key string) []string {
	return strings.Split(strings.TrimSuffix(key, partTerminator), partTerminator)
}

// paddedNumber matches a decimal fraction whose text differs from that of the equal JSON number. This file calls such a
// CSV cell padded. It either has trailing zeros, as in the 7.0 or 1.50 that spreadsheets write, or so many zeros after the
// point that JSON would use an exponent, as in 0.00001.
var paddedNumber = regexp.MustCompile(`^-?(\d+\.\d*0|0\.0000\d+)$`)

// trimPadding removes any trailing zeros from the fraction in a padded CSV cell, and reports whether the cell is padded.
func trimPadding(cell string) (string, bool) {
	if !paddedNumber.MatchString(cell) {
		return cell, false
	}
	return strings.TrimSuffix(strings.TrimRight(cell, "0"), "."), true
}

// Rows is the content of a lookup file. It maps keys to the JSON text of their rows.
type Rows struct {
	// Type gives the rows, which are plain JSON, their typed values. It may be nil.
	Type *rowtype.Row

	byKey map[string]string
	// padded is a secondary index for keys in which a CSV cell matches paddedNumber. It maps the key with the padding
	// trimmed to the original keys.
	padded map[string][]string
}

// indexPaddedKey adds the key of a CSV row to r.padded if it has a padded cell, so that a number can match it. The parts of
// such a key are the row's cells in the key columns. indexPaddedKey returns how many bytes of memory the new entry takes.
func (r *Rows) indexPaddedKey(key string) int {
	if !strings.Contains(key, ".") {
		return 0
	}
	cells := splitKey(key)
	isPadded := false
	for i, cell := range cells {
		text, ok := trimPadding(cell)
		cells[i] = text
		isPadded = isPadded || ok
	}
	if !isPadded {
		return 0
	}
	if r.padded == nil {
		r.padded = make(map[string][]string)
	}
	trimmed := strings.Join(cells, partTerminator)
	r.padded[trimmed] = append(r.padded[trimmed], key)
	return len(trimmed) + entryOverheadBytes
}

// Match returns the row for the value v, or "" if there is none. key is the result of AppendKey for v. The number 1.1
// matches the padded cell 1.10, but the string "1.1" does not, because the two may be different version numbers.
func (r Rows) Match(v jq.Value, key []byte) string {
	row, found := r.byKey[string(key)]
	if found || r.padded == nil || v.Kind() == jq.String {
		return row
	}
	parts := appendKeyParts(nil, v.AppendKey(nil))
	cells := make([]string, len(parts))
	for i, part := range parts {
		cells[i], _ = trimPadding(part.text)
		if part.jsonType == jq.Number && strings.Contains(part.text, "e-") { // A small number has an exponent, but its cell may not.
			f, _ := strconv.ParseFloat(part.text, 64) // cannot fail: the text was formatted from a float
			cells[i] = strconv.FormatFloat(f, 'f', -1, 64)
		}
	}
	// Only a number may differ from its cell by padding. If several rows match, such as 1.1 with 1.10 and 1.100, the last one
	// in the file wins.
	matches := func(part keyPart, cell string) bool { return part.jsonType == jq.Number || part.text == cell }
	for _, rowKey := range slices.Backward(r.padded[strings.Join(cells, partTerminator)]) {
		if slices.EqualFunc(parts, splitKey(rowKey), matches) {
			return r.byKey[rowKey]
		}
	}
	return ""
}
