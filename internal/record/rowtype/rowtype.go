// Package rowtype turns the JSON rows of a source with typed columns into rows with typed values (package docbuffer). It does
// no I/O.
//
// A source first spells and frames its rows as plain JSON, which its positions, journals and record IDs count. Only then does it
// mark the values, by the types of the file or the result that they come from. Marking therefore changes nothing that is stored.
package rowtype

import (
	"bytes"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/base/rawjson"
	"weir/internal/record/docbuffer"
)

// Type describes the values of a column, or of a field within one. It also applies to the elements of arrays, at any depth. A nil
// *Type stands for values that their JSON describes.
type Type struct {
	// Value is the type of a scalar, or 0 for an object. A Float is marked only where its JSON would be taken for something else.
	Value  docbuffer.Type
	Detail string
	// DetailOf replaces Detail, unless it is nil. If it returns "", the value stays plain.
	DetailOf func(json []byte) string

	Fields      map[string]*Type // of a struct
	Key, Member *Type            // of a map, whose Fields is nil
}

// Struct returns the type of objects with the given fields, or nil if none has a type. It may modify fields.
func Struct(fields map[string]*Type) *Type {
	for name, t := range fields {
		if t == nil {
			delete(fields, name)
		}
	}
	if len(fields) == 0 {
		return nil
	}
	return &Type{Fields: fields}
}

// Map returns the type of objects whose names are keys, or nil if neither those nor the values have a type.
func Map(key, member *Type) *Type {
	if key == nil && member == nil {
		return nil
	}
	return &Type{Key: key, Member: member}
}

// withoutFloats returns t without the values that are Float.
func (t *Type) withoutFloats() *Type {
	switch {
	case t == nil, t.Value == docbuffer.Float:
		return nil
	case t.Value != 0:
		return t
	case t.Fields == nil:
		return Map(t.Key, t.Member.withoutFloats())
	}
	fields := make(map[string]*Type)
	for name, field := range t.Fields {
		fields[name] = field.withoutFloats()
	}
	return Struct(fields)
}

// Row is the type of a source's rows. It is immutable. A nil *Row has no typed values.
type Row struct {
	spelling docbuffer.Spelling
	all      *Type
	// ofFinite replaces all for text without NaN and infinity. It is nil if such text has nothing to mark.
	ofFinite *Type
}

// NewRow returns the type of rows with the given columns, or nil if none has a type. It may modify columns.
func NewRow(spelling docbuffer.Spelling, columns map[string]*Type) *Row {
	r := &Row{spelling: spelling, all: Struct(columns)}
	if r.ofFinite = r.all; r.all == nil {
		return nil
	}
	if spelling == docbuffer.AsParquet { // A Parquet tap writes a whole float with a point.
		r.ofFinite = r.all.withoutFloats()
	}
	return r
}

// Respelled returns r for rows in which a column may have the letter case of one of the names.
func (r *Row) Respelled(names []string) *Row {
	if r == nil {
		return nil
	}
	columns := make(map[string]*Type)
	for column, t := range r.all.Fields {
		for _, name := range names {
			if strings.EqualFold(name, column) && r.all.Fields[name] == nil {
				columns[name] = t
			}
		}
		columns[column] = t
	}
	return NewRow(r.spelling, columns)
}

// Mark returns a record of rows with typed values. buffers are those to which the rows already refer. It may be nil, or is added to.
func (r *Row) Mark(rows []byte, buffers *docbuffer.Set) ([]byte, *docbuffer.Set) {
	if r == nil {
		return rows, buffers
	}
	return MarkSpans([]Span{{len(rows), r}}, rows, buffers)
}

// A Span is a number of bytes with complete rows of one type.
type Span struct {
	Bytes int
	Row   *Row
}

// MarkSpans is Row.Mark for a record whose rows are from several files. The spans must cover the rows, and may exceed it.
func MarkSpans(spans []Span, rows []byte, buffers *docbuffer.Set) ([]byte, *docbuffer.Set) {
	m := marking{text: rows, buffers: buffers}
	start := 0
	for _, span := range spans {
		end := start + min(span.Bytes, len(m.text)-start)
		m.markRows(span.Row, start, end)
		start = end
	}
	if m.copied == 0 {
		return rows, buffers
	}
	if buffers == nil {
		buffers = docbuffer.NewSet()
	}
	buffers.Add(new(m.marker.Buffer()))
	return append(m.result, rows[m.copied:]...), buffers
}

// AppendMarked appends a row with the typed values of a marker.
func (r *Row) AppendMarked(dst, row []byte, marker docbuffer.Marker) []byte {
	m := marking{text: row, result: dst, marker: marker}
	m.markRows(r, 0, len(row))
	return append(m.result, row[m.copied:]...)
}

// marking is the state of one pass over some text.
type marking struct {
	text     []byte
	buffers  *docbuffer.Set // those to which text already refers
	spelling docbuffer.Spelling
	marker   docbuffer.Marker // if it is zero, the first value derives it from text
	result   []byte           // text[:copied], with its references
	copied   int
	name     []byte // scratch buffer
}

func (m *marking) markRows(r *Row, start, end int) {
	if r == nil {
		return
	}
	t, rows := r.ofFinite, m.text[start:end]
	if t != r.all && (bytes.Contains(rows, []byte(`NaN"`)) || bytes.Contains(rows, []byte(`Infinity"`))) {
		t = r.all
	}
	for m.spelling = r.spelling; t != nil && start >= 0 && start < end; start = rawjson.SkipWhitespace(m.text, start) {
		if start = m.markValue(t, start); start < 0 {
			return
		}
	}
}

// markValue marks the value at an offset of the text. It returns the offset after it, or -1 if the text is not JSON.
func (m *marking) markValue(t *Type, start int) int {
	switch {
	case start >= len(m.text):
		return -1
	case t == nil:
	case m.text[start] == '[':
		return m.markItems(start, ']', func(i int) int { return m.markValue(t, i) })
	case m.text[start] == '{' && t.Value == 0:
		return m.markItems(start, '}', func(i int) int { return m.markMember(t, i) })
	}
	end := rawjson.ValueEnd(m.text, start)
	if end <= start {
		return -1
	}
	if value := m.text[start:end]; t != nil && t.Value != 0 && t.needsMark(value) && m.buffers.Lookup(value) == nil {
		m.replace(t, start, end)
	}
	return end
}

func (t *Type) needsMark(value []byte) bool {
	if t.Value == docbuffer.Float && value[0] != '"' && bytes.ContainsAny(value, ".eE") {
		return false
	}
	return value[0] != 'n' && value[0] != '{'
}

// markItems calls markItem for each item of the array or the object that starts at an offset.
func (m *marking) markItems(i int, closing byte, markItem func(start int) (end int)) int {
	for i = rawjson.SkipWhitespace(m.text, i+1); i < len(m.text); {
		if m.text[i] == closing {
			return i + 1
		}
		if i = markItem(i); i < 0 {
			return -1
		}
		i = m.skipSeparator(i, ',')
	}
	return -1
}

// skipSeparator returns the offset after the white space at i, and after the separator if that comes next.
func (m *marking) skipSeparator(i int, separator byte) int {
	if i = rawjson.SkipWhitespace(m.text, i); i < len(m.text) && m.text[i] == separator {
		return rawjson.SkipWhitespace(m.text, i+1)
	}
	return i
}

// markMember is markValue for a name and its value.
func (m *marking) markMember(object *Type, start int) int {
	if m.text[start] != '"' {
		return -1
	}
	end, t := rawjson.StringEnd(m.text, start), object.Member
	if end < 0 {
		return -1
	}
	if name := m.text[start+1 : end-1]; object.Fields != nil {
		if bytes.IndexByte(name, '\\') >= 0 {
			m.name = rawjson.AppendUnescaped(m.name[:0], name)
			name = m.name
		}
		t = object.Fields[string(name)]
	} else if object.Key != nil {
		m.replace(object.Key, start, end)
	}
	return m.markValue(t, m.skipSeparator(end, ':'))
}

// replace puts a reference in place of text[start:end].
func (m *marking) replace(t *Type, start, end int) {
	value, detail := m.text[start:end], t.Detail
	if t.DetailOf != nil {
		if detail = t.DetailOf(value); detail == "" {
			return
		}
	}
	if m.marker[0] == 0 { // The marker depends on all text, which therefore cannot contain it.
		m.marker, m.result = docbuffer.NewMarker(xxh3.Hash(m.text)), make([]byte, 0, len(m.text)+len(m.text)/2)
	}
	m.result, m.copied = m.marker.AppendValue(append(m.result, m.text[m.copied:start]...), t.Value, m.spelling, detail, value), end
}
