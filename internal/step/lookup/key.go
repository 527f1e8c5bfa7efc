package lookup

// This file says which values match. It is pure.

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
)

// No text in UTF-8 has these bytes.
const (
	// itemEnd follows each item in the key of an array or an object.
	itemEnd = "\xff"
	// shapeMark begins an item that stands for a bracket or a name.
	shapeMark = "\xfe"
)

// AppendKey appends the text by which a value is matched, so the string "7" has the key of the number 7. An array or an object is
// matched item by item. It reports false for a value that is no key, and for one with null in it: these match nothing, as in SQL.
func AppendKey(dst []byte, v jq.Value) ([]byte, bool) {
	switch v.Kind() {
	case jq.String:
		return v.AppendText(dst), kind.IsValidKey(v.RawJSON())
	case jq.Array, jq.Object:
		value := v.AppendKey(nil)
		ok := kind.IsValidKey(value)
		for _, it := range appendItems(make([]item, 0, 8), value) {
			dst = append(append(dst, it.text...), itemEnd...)
			ok = ok && it.kind != jq.Null
		}
		return dst, ok
	}
	return v.AppendKey(dst), kind.IsValidKey(v.RawJSON())
}

// item is a part of a key.
type item struct {
	text string
	kind jq.Kind
}

// appendItems appends the items of canonical JSON.
func appendItems(items []item, value []byte) []item {
	k := jq.KindOf(value)
	if k != jq.Array && k != jq.Object {
		return append(items, item{string(fieldpath.AppendUnquoted(nil, value)), k})
	}
	items = append(items, item{shapeMark + "[", k})
	for name, member := range fieldpath.Members(value) {
		if k == jq.Object {
			items = append(items, item{shapeMark + ":" + string(name), k})
		}
		items = appendItems(items, member)
	}
	return append(items, item{shapeMark + "]", k})
}

// cellsOf returns the texts of the items of a key.
func cellsOf(key string) []string { return strings.Split(strings.TrimSuffix(key, itemEnd), itemEnd) }

// paddedNumber matches a fraction that ends in zeros, as spreadsheets write 7.0 or 1.50, or that begins with so many that its
// number is printed with an exponent.
var paddedNumber = regexp.MustCompile(`^-?(\d+\.\d*0|0\.0000\d+)$`)

// unpadded returns a cell without the zeros at the end of its fraction, and whether it is a padded number.
func unpadded(cell string) (string, bool) {
	if !paddedNumber.MatchString(cell) {
		return cell, false
	}
	return strings.TrimSuffix(strings.TrimRight(cell, "0"), "."), true
}

// Rows has the JSON of rows by their keys.
type Rows struct {
	byKey map[string]string
	// padded has the keys in which a cell of CSV is a padded number, under the unpadded texts of their items.
	padded map[string][]string
}

// notePadding lets numbers match the padded cells in the key of a row. It returns how many bytes that takes.
func (r *Rows) notePadding(key string) int {
	if !strings.Contains(key, ".") {
		return 0
	}
	cells := cellsOf(key)
	isPadded := false
	for i, cell := range cells {
		text, ok := unpadded(cell)
		cells[i] = text
		isPadded = isPadded || ok
	}
	if !isPadded {
		return 0
	}
	if r.padded == nil {
		r.padded = make(map[string][]string)
	}
	plain := strings.Join(cells, itemEnd)
	r.padded[plain] = append(r.padded[plain], key)
	return len(plain) + entryBytes
}

// Match returns the row for a value and its key, or "". Only a number matches a padded cell, since the texts 1.1 and 1.10 may be two
// versions.
func (r Rows) Match(v jq.Value, key []byte) string {
	row, found := r.byKey[string(key)]
	if found || r.padded == nil || v.Kind() == jq.String {
		return row
	}
	items := appendItems(nil, v.AppendKey(nil))
	cells := make([]string, len(items))
	for i, it := range items {
		cells[i], _ = unpadded(it.text)
		if it.kind == jq.Number && strings.Contains(it.text, "e-") { // A small fraction has an exponent, and its cell may have none.
			f, _ := strconv.ParseFloat(it.text, 64) // It was printed from a float.
			cells[i] = strconv.FormatFloat(f, 'f', -1, 64)
		}
	}
	fits := func(it item, cell string) bool { return it.kind == jq.Number || it.text == cell }
	for _, candidate := range slices.Backward(r.padded[strings.Join(cells, itemEnd)]) {
		if slices.EqualFunc(items, cellsOf(candidate), fits) {
			return r.byKey[candidate]
		}
	}
	return ""
}
