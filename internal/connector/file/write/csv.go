package write

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"weir/internal/base/field"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
)

// csvEncoding writes JSON objects as rows of CSV (RFC 4180), with a newline after each.
type csvEncoding struct {
	names  []string
	index  map[string]int // into names
	chosen bool           // The user has named the columns, so other fields are left out.
	paths  []field.Path   // of chosen columns

	values    [][]byte // of one line, by column
	text, row []byte
}

// newCSV returns the encoding with these columns; nil: it learns them.
func newCSV(names []string) *csvEncoding {
	e := &csvEncoding{index: make(map[string]int), chosen: names != nil}
	for _, name := range names {
		e.add(name)
		e.paths = append(e.paths, field.Parse(name))
	}
	return e
}

func (e *csvEncoding) add(name string) {
	if _, has := e.index[name]; !has && len(e.names) < connector.ColumnsMax {
		e.index[name] = len(e.names)
		e.names = append(e.names, name)
		e.values = append(e.values, nil)
	}
}

func (e *csvEncoding) Schema() []byte {
	if e.names == nil {
		return nil
	}
	schema, _ := json.Marshal(e.names) // They are texts.
	return schema
}

func (e *csvEncoding) Learn(lines [][]byte) {
	for _, line := range lines {
		if line = jsonl.Trim(line); isObject(line) {
			for name := range field.Members(line) {
				e.add(string(name))
			}
		}
	}
}

func (e *csvEncoding) Restore(schema []byte) error {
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
		cells[i] = string(appendCell(nil, []byte(name)))
	}
	return strings.Join(cells, ",")
}

func (e *csvEncoding) NewRows() connector.Rows { return &csvRows{e: e} }

func isObject(line []byte) bool { return len(line) > 0 && line[0] == '{' && json.Valid(line) }

// split sets the values to those of a line.
func (e *csvEncoding) split(line []byte) error {
	if !isObject(line) {
		return errors.New("it is no JSON object, so it cannot be a row of CSV: parse it first")
	}
	if e.names == nil {
		return errors.New("it has no fields that could be columns: name them in header")
	}
	clear(e.values)
	for name, value := range field.Members(line) {
		if i, has := e.index[string(name)]; has {
			e.values[i] = value
		} else if !e.chosen && value[0] != 'n' {
			return fmt.Errorf("its field %.40q is no column, since the first rows lacked it: name all columns in header", name)
		}
	}
	for i, path := range e.paths {
		if e.values[i] == nil && !path.IsName() {
			e.values[i] = path.Find(line)
		}
	}
	return nil
}

type csvRows struct {
	textRows
	e *csvEncoding
}

func (r *csvRows) Add(line []byte) error {
	e := r.e
	if err := e.split(jsonl.Trim(line)); err != nil {
		return err
	}
	e.row = e.row[:0]
	for i, value := range e.values {
		if i > 0 {
			e.row = append(e.row, ',')
		}
		if value != nil && value[0] != 'n' {
			e.text = field.AppendText(e.text[:0], value)
			e.row = appendCell(e.row, e.text)
		}
	}
	if len(e.row) == 0 { // Readers skip an empty line.
		e.row = appendCell(e.row, nil)
	}
	return r.textRows.Add(e.row)
}

// appendCell appends a text. An empty one gets quotes, which tell it from null.
func appendCell(dst, text []byte) []byte {
	quoted := len(text) == 0 || bytes.ContainsAny(text, "\",;\t\r\n") // Some spreadsheets also split at semicolons and tabs.
	if quoted {
		dst = append(dst, '"')
	}
	if isFormula(text) {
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
	text = bytes.TrimLeft(text, " \n")
	if len(text) == 0 {
		return false
	}
	if text[0] == '+' || text[0] == '-' {
		return len(text) > 1 && !signedNumber.Match(text)
	}
	return text[0] == '=' || text[0] == '@' || text[0] == '\t' || text[0] == '\r'
}
