package table

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/expr/jq"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

// maxRetainedBufferBytes is the largest buffer that is reused for the next row, so that a rare huge line does not pin
// its memory.
const maxRetainedBufferBytes = 4 << 20

// Value is the content of one column of a row, with its JSON kind. The kind jq.Null stands for SQL NULL.
//
// The kind jq.String is also used for two things that are not JSON strings. One is an entire line or a header, which may
// contain any bytes. The other is the text null, where a column must store it as JSON instead of as SQL NULL.
type Value struct {
	Kind jq.Kind
	Text []byte // a string without its quotes, or any other value as JSON
	// IsAbsent means that the line has no field for a column that was taken from the table. Kind is then jq.Null.
	IsAbsent bool
}

// valueExtractor computes the column values of a row for the Postgres and SQLite sinks. Each row comes from one line
// of a record, and each column holds that line, a header of the record, or a field of the line parsed as JSON.
//
// The extractor scans each line once and does not allocate for it. It is not safe for concurrent use.
type valueExtractor struct {
	columns []columnSource
	// jqMachine is an interpreter for jq filters. It parses each line, and selects its top-level fields. It is nil if no
	// column holds a JSON field.
	jqMachine       *jq.Machine
	firstJSONColumn string        // name of the first column that holds a JSON field, for error messages
	matcher         *fieldMatcher // nil unless the columns are taken from the table

	values []Value // reused for the result of extractValues
	buf    []byte  // backing storage for the Text of values
}

// columnSource is a column together with the information needed to extract its value.
type columnSource struct {
	Column
	isUpsertKey  bool // the column is part of the unique key by which an upsert finds the row to replace
	isJSONType   bool // the column has a JSON type, so a string keeps its quotes
	isBinaryType bool // the column accepts any bytes, so the line is stored unchanged
	notNull      bool // the column is NOT NULL; if it has a JSON type, null is stored as a JSON value
	holdsNaN     bool // otherwise NaN is a missing value
	isInterval   bool

	path fieldpath.Path // Column.JSON in parsed form: the path of the field within the line
	// filterIndex says which of jqMachine's filters selects the column's field. Only a top-level field has a filter,
	// because jqMachine locates those anyway while it validates the line. Nested fields are found through path.
	filterIndex int
}

func newValueExtractor(columns []Column, upsert []string, matcher *fieldMatcher) *valueExtractor {
	e := &valueExtractor{values: make([]Value, len(columns)), matcher: matcher}
	if matcher != nil {
		e.firstJSONColumn = upsert[0]
	}
	var filters []string
	for _, c := range columns {
		column := columnSource{Column: c, isUpsertKey: slices.Contains(upsert, c.Name), path: fieldpath.Parse(c.JSON), filterIndex: len(filters)}
		if c.JSON != "" && c.Header == "" && matcher == nil {
			if column.path.IsPlainName() {
				name, _ := json.Marshal(c.JSON) // marshaling a string cannot fail
				filters = append(filters, ".["+string(name)+"]")
			}
			e.firstJSONColumn = cmp.Or(e.firstJSONColumn, c.Name)
		}
		e.columns = append(e.columns, column)
	}
	if e.firstJSONColumn != "" {
		program, err := jq.Compile(filters...)
		if err != nil {
			panic(err) // cannot happen, since all names are quoted
		}
		e.jqMachine = program.NewMachine(math.MaxInt32) // needs no size limit, since a field is no longer than its record
	}
	return e
}

// shouldSkip reports whether r is a blank line in input that is expected to be JSON. Such a line produces no row. In
// plain text, a blank line is a row like any other.
func (e *valueExtractor) shouldSkip(r Row) bool {
	return fieldpath.IsBlank(r.Body) && slices.ContainsFunc(e.columns, func(c columnSource) bool { return c.JSON != "" || c.isJSONType && c.IsLine() })
}

// wrapTransaction returns a function that calls fn with an adjusted transaction. Its validate function checks that a row
// fits the columns, and its Insert ignores the rows for which shouldSkip is true.
func (e *valueExtractor) wrapTransaction(ctx context.Context, fn func(Transaction) error) func(Transaction) error {
	return func(tx Transaction) error {
		insert := tx.Insert
		tx.validate = func(r *Row) error {
			if e.shouldSkip(*r) {
				return nil
			}
			_, err := e.extractValues(ctx, r)
			return err
		}
		tx.Insert = func(rows []Row) error {
			if slices.ContainsFunc(rows, e.shouldSkip) {
				if rows = slices.DeleteFunc(slices.Clone(rows), e.shouldSkip); len(rows) == 0 {
					return nil
				}
			}
			return insert(rows)
		}
		return fn(tx)
	}
}

// extractValues returns the column values of a row. They are valid until the next call. If the line does not fit the
// columns, the error is a stream.Poison, which makes it a dead letter.
func (e *valueExtractor) extractValues(ctx context.Context, r *Row) (_ []Value, err error) {
	line := fieldpath.TrimLine(r.Body) // strips a byte order mark and a trailing CR
	if err := e.scanLine(line); err != nil {
		return nil, stream.Poison(err)
	}
	e.buf = e.buf[:0]
	if cap(e.buf) > maxRetainedBufferBytes {
		e.buf = nil
	}
	for i := range e.columns {
		c := &e.columns[i]
		v := Value{Kind: jq.String}
		start := len(e.buf)
		switch {
		case c.IsLine(): // the column holds the entire line
			v.Text = line
			// Store the untrimmed bytes if the column is binary, or if the row is not text and the column is not JSON.
			if len(line) < len(r.Body) && (c.isBinaryType || !c.isJSONType && !isTextLine(r)) {
				v.Text = r.Body
			}
		case c.Header != "":
			text, ok := r.header[c.Header]
			e.buf = append(e.buf, text...)
			if !ok {
				v.Kind = jq.Null
			}
			v.Text = e.buf[start:]
		case e.matcher != nil && e.matcher.values[i] == nil:
			v = Value{Kind: jq.Null, IsAbsent: true}
		default:
			v.Kind, err = e.appendField(ctx, i, line)
			if err != nil {
				return nil, err
			}
			v.Text = e.buf[start:]
			if r.buffers != nil && !c.isJSONType {
				v = e.restoreType(i, v, r)
			}
		}
		// Reject a row whose key is missing or empty. In a unique key, NULL differs from every value, even from another NULL,
		// so loading the same input again would add the row again instead of replacing it.
		if c.isUpsertKey && (len(v.Text) == 0 || c.isJSONType && string(v.Text) == `""`) {
			return nil, stream.Poison(fmt.Errorf("column %s is the key of upsert, and the line has no value for it", c.Name))
		}
		if c.isBinaryType && c.JSON != "" {
			v.Text = e.decodeByteaHex(v.Text)
		}
		if v.Kind == jq.Null && c.isJSONType && c.notNull {
			// The field may be present as the literal null. A NOT NULL column of a JSON type stores that as a JSON value.
			if null := e.findRaw(i, line); len(null) > 0 {
				v = Value{Kind: jq.String, Text: null}
			}
		}
		e.values[i] = v
	}
	return e.values, nil
}

// findRaw returns the JSON of the field that a line has for column i, also if that is null.
func (e *valueExtractor) findRaw(i int, line []byte) []byte {
	if e.matcher != nil {
		return e.matcher.find(line, i)
	}
	return e.columns[i].path.FindRaw(line)
}

// restoreType returns the value v of column i in the form that the database takes, where the JSON of its type is another: for an
// infinity, for a NaN that the column can hold, and for a duration.
func (e *valueExtractor) restoreType(i int, v Value, r *Row) Value {
	c := &e.columns[i]
	mayDiffer := v.Kind == jq.Null && c.holdsNaN || bytes.HasSuffix(v.Text, []byte("Infinity")) || c.isInterval
	line, buffers := r.buffers.BeforeConversion(int(r.Line))
	if !mayDiffer || buffers == nil {
		return v
	}
	raw := e.findRaw(i, line)
	typed, _ := buffers.TypedValue(raw)
	isNumber := typed.Type == docbuffer.Decimal || buffers.Lookup(raw) != nil && buffers.Lookup(raw).Kind == docbuffer.Number
	switch {
	case isNumber && v.Kind == jq.Null && c.holdsNaN:
		return Value{Kind: jq.Number, Text: []byte("NaN")}
	case isNumber && v.Kind != jq.Null:
		v.Kind = jq.Number
	case typed.Type == docbuffer.Duration && c.isInterval && typed.Spelling != docbuffer.AsPostgres:
		if micros, isExact := coltype.Microseconds(typed); isExact {
			const microsPerDay = 24 * 3600 * 1_000_000
			return Value{Kind: jq.String, Text: fmt.Appendf(nil, "%+d days %+d microseconds", micros/microsPerDay, micros%microsPerDay)}
		}
		return Value{Kind: jq.String, Text: []byte("a duration with nanoseconds")} // The server rejects this, and would round the value.
	}
	return v
}

// decodeByteaHex decodes a text such as \x00ff, which is how Postgres prints a bytea. Any other text is returned as is.
func (e *valueExtractor) decodeByteaHex(text []byte) []byte {
	digits, ok := bytes.CutPrefix(text, []byte(`\x`))
	if !ok {
		return text
	}
	start := len(e.buf)
	buf, err := hex.AppendDecode(e.buf, digits)
	if err != nil {
		return text
	}
	e.buf = buf
	return buf[start:]
}

// isTextLine reports whether a row is a line of text, as opposed to an entire file or binary data.
func isTextLine(r *Row) bool {
	// The header stream.HeaderRecord has the value RecordFile if the record is an entire file.
	return r.header[stream.HeaderRecord] != stream.RecordFile && utf8.Valid(r.Body) && bytes.IndexByte(r.Body, 0) < 0
}

// scanLine validates a line as a JSON object and loads it into the jq machine, if any column holds a JSON field.
func (e *valueExtractor) scanLine(line []byte) error {
	const notObjectFormat = "column %s needs a JSON object, but the line is not one"
	if e.jqMachine == nil {
		return nil
	}
	if !bytes.HasPrefix(bytes.TrimLeft(line, " \t\r\n"), []byte("{")) {
		return fmt.Errorf(notObjectFormat, e.firstJSONColumn)
	}
	if err := e.jqMachine.Load(line); err != nil {
		return fmt.Errorf(notObjectFormat+" (%w)", e.firstJSONColumn, err)
	}
	if e.matcher != nil {
		return e.matcher.load(line, e.columns)
	}
	return nil
}

// appendField appends the text of the JSON field of column i to buf, and returns its kind. For a field that is missing or
// null, it appends nothing.
func (e *valueExtractor) appendField(ctx context.Context, i int, line []byte) (jq.Kind, error) {
	var raw []byte
	c := &e.columns[i]
	if e.matcher != nil {
		if raw = e.matcher.values[i]; jq.KindOf(raw) == jq.Null {
			return jq.Null, nil
		}
	} else if c.path.IsPlainName() {
		found, err := e.jqMachine.Run(ctx, c.filterIndex) // selecting a member always yields exactly one output
		if err != nil || found[0].Kind() == jq.Null {
			return jq.Null, err
		}
		raw = found[0].RawJSON()
	} else {
		raw = c.path.Find(line)
	}
	if c.isJSONType {
		e.buf = append(e.buf, raw...)
	} else {
		e.buf = fieldpath.AppendUnquoted(e.buf, raw)
	}
	return jq.KindOf(raw), nil
}
