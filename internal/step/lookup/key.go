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
	"weir/internal/step/jq"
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
// objects are matched element by element. AppendKey reports false for a value that is not a valid key or that contains
// null. As in SQL, such a value matches nothing.
func AppendKey(dst []byte, v jq.Value) ([]byte, bool) {
	switch v.Kind() {
	case jq.String:
		return v.AppendText(dst), kind.IsValidKey(v.RawJSON()) // an empty string is not a valid key
	case jq.Array, jq.Object:
		value := v.AppendKey(nil) // jq.Value.AppendKey gives the value's canonical JSON
		ok := kind.IsValidKey(value)
		for _, part := range appendKeyParts(make([]keyPart, 0, 8), value) {
			dst = append(append(dst, part.text...), partTerminator...)
			ok = ok && part.kind != jq.Null
		}
		return dst, ok
	}
	return v.AppendKey(dst), kind.IsValidKey(v.RawJSON())
}

// keyPart is one scalar, bracket or member name in a flattened key.
type keyPart struct {
	text string
	kind jq.Kind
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

// paddedNumber matches a decimal fraction whose text differs from that of the equal JSON number. It either has trailing
// zeros, as in the 7.0 or 1.50 that spreadsheets write, or so many leading zeros that JSON would use an exponent.
var paddedNumber = regexp.MustCompile(`^-?(\d+\.\d*0|0\.0000\d+)$`)

// trimPadding removes the trailing zeros from the fraction in a CSV cell, and reports whether the cell matches
// paddedNumber.
func trimPadding(cell string) (string, bool) {
	if !paddedNumber.MatchString(cell) {
		return cell, false
	}
	return strings.TrimSuffix(strings.TrimRight(cell, "0"), "."), true
}

// Rows is the content of a lookup file. It maps keys to the JSON text of their rows.
type Rows struct {
	byKey map[string]string
	// padded is a secondary index for keys in which a CSV cell matches paddedNumber. It maps the key with the padding
	// trimmed to the original keys.
	padded map[string][]string
}

// indexPaddedKey adds a row's key to r.padded if it has a padded cell, so that a number can match it. It returns the
// number of bytes that this takes.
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
		if part.kind == jq.Number && strings.Contains(part.text, "e-") { // A small number has an exponent, but its cell may not.
			f, _ := strconv.ParseFloat(part.text, 64) // cannot fail: the text was formatted from a float
			cells[i] = strconv.FormatFloat(f, 'f', -1, 64)
		}
	}
	matches := func(part keyPart, cell string) bool { return part.kind == jq.Number || part.text == cell }
	for _, candidate := range slices.Backward(r.padded[strings.Join(cells, partTerminator)]) {
		if slices.EqualFunc(parts, splitKey(candidate), matches) {
			return r.byKey[candidate]
		}
	}
	return ""
}
