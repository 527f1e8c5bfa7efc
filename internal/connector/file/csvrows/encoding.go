// Package csvrows encodes JSON objects as the rows of a CSV or TSV file, for the sinks of files, objects and pipes.
package csvrows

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
	"weir/internal/base/rawjson"
	"weir/internal/connector"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/docbuffer"
)

// Encoding converts JSON objects into CSV rows (RFC 4180), each followed by a newline. It is the connector.Encoding
// of a sink that has the key "csv" in the pipeline file. The user either lists the columns under the key "header", or they
// are inferred from the fields of the first rows.
type Encoding struct {
	columnNames     []string         // in order
	indexByName     map[string]int   // index into columnNames
	columnsDeclared bool             // true if the user listed the columns, in which case other fields are dropped
	paths           []fieldpath.Path // the names of declared columns, parsed as field paths such as user.id
	jsonKeys        []string         // each name as a JSON key with its colon, or "" if the name is not valid UTF-8

	Separator byte
	// KeepsLines makes a line of text a row as it is, unless the columns come from objects. If the first lines have no objects, there are no columns.
	KeepsLines bool

	// A cell that a spreadsheet would evaluate as a formula is normally escaped with a leading apostrophe. KeepFormulas turns
	// that off.
	KeepFormulas bool
	// OnFormulaEscaped is called with each cell that gets such an apostrophe. It may be nil.
	OnFormulaEscaped func(cell []byte)

	// valuesPool holds *[][]byte scratch buffers for extractValues. One buffer per rowBuffer would take too much
	// memory in a sink that writes to many files.
	valuesPool sync.Pool
}

// New returns an encoding with the given columns. If names is nil, the columns are inferred later.
func New(names []string) *Encoding {
	e := &Encoding{indexByName: make(map[string]int), columnsDeclared: names != nil, Separator: ','}
	e.valuesPool.New = func() any { return new([][]byte) }
	for _, name := range names {
		e.addColumn(name)
		e.paths = append(e.paths, fieldpath.Parse(name))
	}
	return e
}

// addColumn appends a column, unless it already exists or the maximum number of columns has been reached.
func (e *Encoding) addColumn(name string) {
	if _, exists := e.indexByName[name]; !exists && len(e.columnNames) < connector.MaxColumns {
		e.indexByName[name] = len(e.columnNames)
		e.columnNames = append(e.columnNames, name)
		e.jsonKeys = append(e.jsonKeys, jsonKeyOf(name))
	}
}

func jsonKeyOf(name string) string {
	if !utf8.ValidString(name) {
		return ""
	}
	quoted, _ := json.Marshal(name) // Marshaling a string cannot fail.
	return string(quoted) + ":"
}

// Schema returns the column names as a JSON array, or nil if they are not known yet.
func (e *Encoding) Schema() []byte {
	if e.columnNames == nil {
		return nil
	}
	schema, _ := json.Marshal(e.columnNames) // Marshaling strings cannot fail.
	return schema
}

// InferSchema adds a column for each top-level field of the lines, in order of first appearance.
func (e *Encoding) InferSchema(lines [][]byte, _ *docbuffer.Set) {
	if e.KeepsLines && e.columnNames == nil && !HasJSONObject(lines) {
		e.columnNames = []string{}
	}
	var row []byte
	for _, line := range lines {
		line = jsonl.Trim(line)
		var matched bool
		row, matched = e.appendRowFast(row[:0], line)
		if !matched && isJSONObject(line) {
			for name := range fieldpath.Members(line) {
				e.addColumn(string(name))
			}
		}
	}
}

func (e *Encoding) RestoreSchema(schema []byte) error {
	var names []string
	err := json.Unmarshal(schema, &names)
	if e.KeepsLines && err == nil && len(names) == 0 {
		e.columnNames = []string{}
	}
	for _, name := range names {
		e.addColumn(name)
	}
	return err
}

// HeaderLine returns the first line of a CSV file, which names the columns, without its newline.
func (e *Encoding) HeaderLine() string {
	cells := make([]string, len(e.columnNames))
	for i, name := range e.columnNames {
		cells[i] = string(e.appendTextCell(nil, []byte(name)))
	}
	return strings.Join(cells, string(e.Separator))
}

func (e *Encoding) NewRowBuffer() connector.RowBuffer { return &rowBuffer{encoding: e} }

var listOfObjectsPattern = regexp.MustCompile(`^\[\s*\{`)

func isJSONObject(line []byte) bool { return len(line) > 0 && line[0] == '{' && json.Valid(line) }

// HasJSONObject reports whether any of the lines is a JSON object.
func HasJSONObject(lines [][]byte) bool {
	return slices.ContainsFunc(lines, func(line []byte) bool { return isJSONObject(jsonl.Trim(line)) })
}

// extractValues sets values[i] to the JSON value that line has for column i, or to nil if it has none. If the columns
// were inferred, it rejects a line with an additional non-null field, because that value would be lost.
func (e *Encoding) extractValues(values [][]byte, line []byte) error {
	if !isJSONObject(line) {
		return errors.New("it is not a JSON object, so it cannot be a row of CSV: parse it first")
	}
	if e.columnNames == nil {
		return errors.New("it has no fields that could be columns: name them in header")
	}
	if len(e.columnNames) == 0 {
		return errors.New("it is a JSON object, but the first lines were text, so the file has no columns: name them in header")
	}
	clear(values)
	for name, value := range fieldpath.Members(line) {
		if i, ok := e.indexByName[string(name)]; ok {
			values[i] = value
		} else if !e.columnsDeclared && value[0] != 'n' { // Only null starts with n.
			return e.unknownFieldError(name)
		}
	}
	// A declared column that matched no top-level field may be a path to a nested one, such as user.id.
	for i, path := range e.paths {
		if values[i] == nil && !path.IsPlainName() {
			values[i] = path.Find(line)
		}
	}
	return nil
}

func (e *Encoding) unknownFieldError(name []byte) error {
	if len(e.columnNames) == connector.MaxColumns {
		return fmt.Errorf("its field %.40q is one too many, since a file has at most %d columns: name those to keep in header", name, connector.MaxColumns)
	}
	return reasoncode.Errorf(reasoncode.InferredSchema,
		"its field %.40q is not a column, since %s lacked it: name all columns in header", name, reasoncode.InferredSchemaPhrase)
}

// appendRowFast is the fast path for a line whose fields are exactly the columns, in the same order, which is true of
// most lines. It validates the JSON and appends the row in a single pass. For any other line, ok is false.
//
// Without it, a run that converts JSON lines of nine fields to CSV takes 1.7 times the CPU time.
func (e *Encoding) appendRowFast(dst, line []byte) (_ []byte, ok bool) {
	separator := byte('{')
	for i, key := range e.jsonKeys {
		if len(line) == 0 || line[0] != separator {
			return dst, false
		}
		line = skipSpace(line[1:])
		if key == "" || len(line) < len(key) || string(line[:len(key)]) != key {
			return dst, false
		}
		line = skipSpace(line[len(key):])
		value := line[:rawjson.ScalarLength(line)] // empty unless the value is a scalar without escapes
		if len(value) == 0 {
			value = rawjson.FirstValue(line)
			if !json.Valid(value) {
				return dst, false
			}
		}
		if i > 0 {
			dst = append(dst, e.Separator)
		}
		dst = e.appendJSONValue(dst, value)
		line = line[len(value):]
		separator = ','
	}
	return dst, len(e.jsonKeys) > 0 && string(line) == "}"
}

// skipSpace skips the single space that some programs write after a comma or a colon.
func skipSpace(text []byte) []byte {
	if len(text) > 0 && text[0] == ' ' {
		return text[1:]
	}
	return text
}

// rowBuffer collects in memory the encoded CSV rows for one output file.
type rowBuffer struct {
	TextBuffer
	encoding *Encoding

	row []byte // scratch buffer for the row that is being encoded
}

func (r *rowBuffer) Add(line []byte, _ *docbuffer.Set) error {
	original, line := line, jsonl.Trim(line)
	row, matched := r.encoding.appendRowFast(r.row[:0], line)
	if !matched && r.encoding.KeepsLines && !isJSONObject(line) {
		switch hasInferredColumns := len(r.encoding.columnNames) > 0 && !r.encoding.columnsDeclared; {
		case hasInferredColumns && len(line) == 0:
			return nil
		case listOfObjectsPattern.Match(line) && json.Valid(line):
			return errors.New("a list is no row of CSV: yield its items from a function, or give them by .[] in a step")
		case hasInferredColumns:
			return errors.New("the line is no JSON object, although the columns of the CSV file come from objects")
		}
		return r.TextBuffer.Add(original, nil)
	}
	if !matched {
		values := r.encoding.valuesPool.Get().(*[][]byte)
		defer r.encoding.valuesPool.Put(values)
		*values = slices.Grow((*values)[:0], len(r.encoding.columnNames))[:len(r.encoding.columnNames)]
		if err := r.encoding.extractValues(*values, line); err != nil {
			return err
		}
		row = row[:0]
		for i, value := range *values {
			if i > 0 {
				row = append(row, r.encoding.Separator)
			}
			row = r.encoding.appendJSONValue(row, value)
		}
	}
	if len(row) == 0 { // CSV readers skip empty lines, so write an empty quoted cell.
		row = r.encoding.appendTextCell(row, nil)
	}
	r.row = row
	return r.TextBuffer.Add(row, nil)
}

// EncodePending would encode the rows that were added but are not encoded yet. There are none, because Add encodes each row
// immediately. With MoveFrom, it implements connector.ChunkedRowBuffer, which lets goroutines fill buffers in parallel.
func (r *rowBuffer) EncodePending() {}

// MoveFrom appends the rows of chunk, a buffer that another goroutine has filled, to r, and empties chunk.
func (r *rowBuffer) MoveFrom(chunk connector.ChunkedRowBuffer) {
	other := chunk.(*rowBuffer)
	r.reserve(len(other.text))
	r.text = append(r.text, other.text...)
	other.text = other.text[:0]
}

// appendJSONValue appends a valid JSON value as a cell. A null or missing value gives an empty cell.
func (e *Encoding) appendJSONValue(dst, value []byte) []byte {
	switch {
	case value == nil || value[0] == 'n':
		return dst
	case value[0] == '{' || value[0] == '[':
		return e.appendTextCell(dst, value)
	case value[0] != '"':
		return append(dst, value...)
	case bytes.IndexByte(value, '\\') < 0:
		return e.appendTextCell(dst, value[1:len(value)-1])
	}
	return e.appendTextCell(dst, fieldpath.AppendUnquoted(make([]byte, 0, len(value)), value))
}

// needsQuotes marks the bytes that force a cell to be quoted. It includes semicolons and tabs, because some
// spreadsheets split cells there.
var needsQuotes = [256]bool{'"': true, ',': true, ';': true, '\t': true, '\r': true, '\n': true}

// appendTextCell appends text as a cell, quoting it and escaping a formula where necessary. Empty text is quoted to
// distinguish it from null.
func (e *Encoding) appendTextCell(dst, text []byte) []byte {
	quoted := len(text) == 0 || slices.ContainsFunc(text, func(c byte) bool { return needsQuotes[c] })
	if quoted {
		dst = append(dst, '"')
	}
	if !e.KeepFormulas && isFormula(text) {
		if e.OnFormulaEscaped != nil {
			e.OnFormulaEscaped(text)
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

// isFormula reports whether a spreadsheet might evaluate a cell as a formula. Signed numbers and a lone sign are safe.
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
