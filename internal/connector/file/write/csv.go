package write

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
)

// csvEncoding writes JSON objects as rows of CSV (RFC 4180), with a newline after each.
type csvEncoding struct {
	names  []string
	index  map[string]int   // into names
	chosen bool             // The user has named the columns, so other fields are left out.
	paths  []fieldpath.Path // of chosen columns
	keys   []string         // each name in JSON, with a colon; "" if JSON cannot spell it

	keepsFormulas bool
	guarded       func(cell []byte) // is told of each cell that gets an apostrophe; nil: nobody is

	values sync.Pool // of *[][]byte, for split; a buffer in each of many partitions would be large
}

// newCSV returns the encoding with these columns; nil: it learns them.
func newCSV(names []string) *csvEncoding {
	e := &csvEncoding{index: make(map[string]int), chosen: names != nil}
	e.values.New = func() any { return new([][]byte) }
	for _, name := range names {
		e.add(name)
		e.paths = append(e.paths, fieldpath.Parse(name))
	}
	return e
}

func (e *csvEncoding) add(name string) {
	if _, has := e.index[name]; !has && len(e.names) < connector.MaxColumns {
		e.index[name] = len(e.names)
		e.names = append(e.names, name)
		e.keys = append(e.keys, keyOf(name))
	}
}

func keyOf(name string) string {
	if !utf8.ValidString(name) {
		return ""
	}
	quoted, _ := json.Marshal(name) // It is a text.
	return string(quoted) + ":"
}

func (e *csvEncoding) Schema() []byte {
	if e.names == nil {
		return nil
	}
	schema, _ := json.Marshal(e.names) // They are texts.
	return schema
}

func (e *csvEncoding) InferSchema(lines [][]byte) {
	var row []byte
	for _, line := range lines {
		line = jsonl.Trim(line)
		var known bool
		row, known = e.appendUsual(row[:0], line)
		if !known && isObject(line) {
			for name := range fieldpath.Members(line) {
				e.add(string(name))
			}
		}
	}
}

func (e *csvEncoding) RestoreSchema(schema []byte) error {
	var names []string
	err := json.Unmarshal(schema, &names)
	for _, name := range names {
		e.add(name)
	}
	return err
}

// header returns the first line, without its newline.
func (e *csvEncoding) header() string {
	cells := make([]string, len(e.names))
	for i, name := range e.names {
		cells[i] = string(e.appendCell(nil, []byte(name)))
	}
	return strings.Join(cells, ",")
}

func (e *csvEncoding) NewRowBuffer() connector.RowBuffer { return &csvRows{e: e} }

func isObject(line []byte) bool { return len(line) > 0 && line[0] == '{' && json.Valid(line) }

// split sets the value of each column to that of a line.
func (e *csvEncoding) split(values [][]byte, line []byte) error {
	if !isObject(line) {
		return errors.New("it is no JSON object, so it cannot be a row of CSV: parse it first")
	}
	if e.names == nil {
		return errors.New("it has no fields that could be columns: name them in header")
	}
	clear(values)
	for name, value := range fieldpath.Members(line) {
		if i, has := e.index[string(name)]; has {
			values[i] = value
		} else if !e.chosen && value[0] != 'n' {
			return fmt.Errorf("its field %.40q is no column, since the first rows lacked it: name all columns in header", name)
		}
	}
	for i, path := range e.paths {
		if values[i] == nil && !path.IsPlainName() {
			values[i] = path.Find(line)
		}
	}
	return nil
}

// appendUsual appends the row of a line that has exactly the columns, in their order, as most lines do. It checks the line in the same
// pass. For any other line ok is false.
func (e *csvEncoding) appendUsual(dst, line []byte) (_ []byte, ok bool) {
	before := byte('{')
	for i, key := range e.keys {
		if len(line) == 0 || line[0] != before {
			return dst, false
		}
		line = skipSpace(line[1:])
		if key == "" || len(line) < len(key) || string(line[:len(key)]) != key {
			return dst, false
		}
		line = skipSpace(line[len(key):])
		value := line[:fieldpath.ScalarLength(line)]
		if len(value) == 0 {
			value = fieldpath.FirstValue(line)
			if !json.Valid(value) {
				return dst, false
			}
		}
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = e.appendValue(dst, value)
		line = line[len(value):]
		before = ','
	}
	return dst, len(e.keys) > 0 && string(line) == "}"
}

// skipSpace skips the space that some programs write after a comma or a colon.
func skipSpace(text []byte) []byte {
	if len(text) > 0 && text[0] == ' ' {
		return text[1:]
	}
	return text
}

type csvRows struct {
	textRows
	e *csvEncoding

	row []byte
}

func (r *csvRows) Add(line []byte) error {
	line = jsonl.Trim(line)
	row, usual := r.e.appendUsual(r.row[:0], line)
	if !usual {
		values := r.e.values.Get().(*[][]byte)
		defer r.e.values.Put(values)
		*values = slices.Grow((*values)[:0], len(r.e.names))[:len(r.e.names)]
		if err := r.e.split(*values, line); err != nil {
			return err
		}
		row = row[:0]
		for i, value := range *values {
			if i > 0 {
				row = append(row, ',')
			}
			row = r.e.appendValue(row, value)
		}
	}
	if len(row) == 0 { // Readers skip an empty line.
		row = r.e.appendCell(row, nil)
	}
	r.row = row
	return r.textRows.Add(row)
}

func (r *csvRows) EncodePending() {}

func (r *csvRows) MoveFrom(piece connector.ChunkedRowBuffer) {
	other := piece.(*csvRows)
	r.reserve(len(other.text))
	r.text = append(r.text, other.text...)
	other.text = other.text[:0]
}

// appendValue appends a valid value of JSON as a cell. That of null, or of no value, is empty.
func (e *csvEncoding) appendValue(dst, value []byte) []byte {
	switch {
	case value == nil || value[0] == 'n':
		return dst
	case value[0] == '{' || value[0] == '[':
		return e.appendCell(dst, value)
	case value[0] != '"':
		return append(dst, value...)
	case bytes.IndexByte(value, '\\') < 0:
		return e.appendCell(dst, value[1:len(value)-1])
	}
	return e.appendCell(dst, fieldpath.AppendUnquoted(make([]byte, 0, len(value)), value))
}

// needsQuotes also has semicolons and tabs, at which some spreadsheets split.
var needsQuotes = [256]bool{'"': true, ',': true, ';': true, '\t': true, '\r': true, '\n': true}

// appendCell appends a text. An empty one gets quotes, which tell it from null.
func (e *csvEncoding) appendCell(dst, text []byte) []byte {
	quoted := len(text) == 0 || slices.ContainsFunc(text, func(c byte) bool { return needsQuotes[c] })
	if quoted {
		dst = append(dst, '"')
	}
	if !e.keepsFormulas && isFormula(text) {
		if e.guarded != nil {
			e.guarded(text)
		}
		dst = append(dst, '\'')
	}
	if !quoted {
		return append(dst, text...)
	}
	for _, c := range text {
		if c == '"' {
			dst = append(dst, '"')
		}
		dst = append(dst, c)
	}
	return append(dst, '"')
}

var signedNumber = regexp.MustCompile(`^[-+](\d+\.?\d*|\.\d+)([eE][-+]?\d+)?$`)

// isFormula reports whether a spreadsheet might compute a cell. A number with a sign is none, nor is a sign alone.
func isFormula(text []byte) bool {
	for len(text) > 0 && (text[0] == ' ' || text[0] == '\n') {
		text = text[1:]
	}
	if len(text) == 0 {
		return false
	}
	if text[0] == '+' || text[0] == '-' {
		return len(text) > 1 && !signedNumber.Match(text)
	}
	return text[0] == '=' || text[0] == '@' || text[0] == '\t' || text[0] == '\r'
}
