package parquet

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"unicode/utf8"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqslice"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/docbuffer"
)

var errNotRow = errors.New("the line is not a JSON object with fields, which a row of Parquet must be: make one with parse or jq")

// rowBuffer collects the rows of one Parquet file in memory. In a single pass over each JSON line, it parses the line,
// checks it against the schema, and appends its values to their columns. If the line turns out not to fit, the partial
// row is rolled back.
//
// Parquet stores nested data as flat leaf columns. Each entry of a column has a definition level (def: how much of its
// path is present) and a repetition level (rep: which list it continues, or 0 at the start of a row).
type rowBuffer struct {
	// fileEncoding describes the columns, which the user has declared or the sink has inferred from its first rows. Its root
	// is the tree of a row's fields, its schema lists the same fields, and leafColumns are the columns that store them.
	*fileEncoding
	columns []columnBuffer // indexed like leafColumns
	numRows int64
	size    int // uncompressed bytes of all rows
	writer  pageWriter
	// readsParquet is set if the lines are the rows of an existing output, which spell all bytes as a blob.
	readsParquet bool
	skipsArrays  bool // see SkipArrays
	// observeValue is called for each value that has fit its column. It may be nil.
	observeValue pqslice.ValueObserver

	// unevenLists has the lists of a fixed size that are null in some row, or have another length. The first completeUneven
	// of them are from complete rows.
	unevenLists    []*coltype.Field
	completeUneven int

	pagedBytes int            // how much of the line that is being added is already in pages
	buffers    *docbuffer.Set // of the line that is being added
	unparsed   []byte         // the rest of the line that is being added
	numObjects int64          // JSON objects started so far; gives each one an ID
	// lastObjectByField holds, for each outputField.id, the ID of the last JSON object that had the field. Comparing it with
	// the current object's ID reveals duplicate and missing fields.
	lastObjectByField []int64
}

// columnBuffer holds the entries of one leaf column. An entry is pending until it is encoded into a Parquet page.
type columnBuffer struct {
	defs, reps []uint8 // levels of the pending entries; reps is empty unless the column is in a list
	data       []byte  // their values in the PLAIN encoding, but with one byte per boolean

	completeEntries, completeBytes int // how much of defs and data belongs to complete rows

	hasBuffers bool // some values are bytes or elements of arrays, which may be many and hard to compress

	pages []encodedPage // entries that are already encoded, and precede the pending ones
	// beforeRow is the column without the row that is being added, if that row has ended a page.
	beforeRow *columnBuffer
}

// incompleteBytes returns the size of the pending entries of the row that is being added.
func (c *columnBuffer) incompleteBytes() int {
	return len(c.defs) - c.completeEntries + max(len(c.reps)-c.completeEntries, 0) + len(c.data) - c.completeBytes
}

// dropIncomplete removes those entries.
func (c *columnBuffer) dropIncomplete() {
	c.defs = c.defs[:c.completeEntries]
	c.reps = c.reps[:min(c.completeEntries, len(c.reps))]
	c.data = c.data[:c.completeBytes]
}

func (b *rowBuffer) Size() int { return b.size }

func (b *rowBuffer) initColumns() {
	if b.columns == nil {
		b.columns = make([]columnBuffer, len(b.leafColumns))
		b.lastObjectByField = make([]int64, len(b.schema))
	}
}

// Add appends a JSON line as a row. If it returns an error, the buffer is unchanged.
func (b *rowBuffer) Add(line []byte, buffers *docbuffer.Set) error {
	if !utf8.Valid(line) {
		return jsonl.ErrNotUTF8
	}
	if b.root == nil { // The columns are not known, because no row has provided any.
		return errNotRow
	}
	b.initColumns()
	b.unparsed, b.buffers = jsonl.Trim(line), buffers
	err := errNotRow
	if b.consume('{') {
		err = b.parseObject(b.layout, 0)
	}
	if err == nil && len(b.unparsed) > 0 {
		err = errNotRow
	}
	b.unparsed, b.buffers = nil, nil
	if err != nil {
		b.rollBackRow()
		return err
	}
	b.numRows++
	b.completeUneven = len(b.unevenLists)
	b.size, b.pagedBytes = b.size+b.pagedBytes, 0
	for i := range b.columns {
		c := &b.columns[i]
		b.size += c.incompleteBytes()
		c.completeEntries, c.completeBytes, c.beforeRow = len(c.defs), len(c.data), nil
		if c.hasBuffers && len(c.data) >= bufferPageBytes || len(c.defs) >= maxPendingBytes {
			b.writer.flushPage(b.leafColumns[i], c)
		}
		if spare := cap(c.data) - len(c.data); spare < len(c.data)/16 { // Doubling leaves much less garbage than append does.
			c.data = append(make([]byte, 0, 2*len(c.data)), c.data...)
		}
	}
	return nil
}

// rollBackRow removes the entries that the current line has added so far.
func (b *rowBuffer) rollBackRow() {
	b.unevenLists, b.pagedBytes = b.unevenLists[:b.completeUneven], 0
	for i := range b.columns {
		c := &b.columns[i]
		if c.beforeRow != nil {
			*c = *c.beforeRow
		}
		c.dropIncomplete()
	}
}

// peek skips white space, and returns the next byte without consuming it, or 0 at the end of the line.
func (b *rowBuffer) peek() byte {
	for ; len(b.unparsed) > 0; b.unparsed = b.unparsed[1:] {
		if c := b.unparsed[0]; !rawjson.IsWhitespace(c) {
			return c
		}
	}
	return 0
}

// consume reports whether the next byte after any white space is c, and consumes it if so.
func (b *rowBuffer) consume(c byte) bool {
	if b.peek() != c {
		return false
	}
	b.unparsed = b.unparsed[1:]
	return true
}

// scanValue consumes one JSON value, and returns nil if it is not valid. For a string, text is the unescaped content.
// For anything else, text is the same as value.
func (b *rowBuffer) scanValue() (value, text []byte) {
	first := b.peek()
	if n := rawjson.ScalarLength(b.unparsed); n > 0 {
		value = b.unparsed[:n]
		b.unparsed = b.unparsed[n:]
		if first == '"' {
			return value, value[1 : n-1]
		}
		return value, value
	}
	value = rawjson.FirstValue(b.unparsed)
	b.unparsed = b.unparsed[len(value):]
	if !json.Valid(value) {
		return nil, nil
	}
	value = jsonl.FixUnicode(value)
	return value, fieldpath.AppendUnquoted(nil, value)
}

// appendLevels adds an entry with the given levels to each leaf column of a field.
func (b *rowBuffer) appendLevels(s *outputField, def, rep uint8) {
	for i := s.firstColumn; i < s.endColumn; i++ {
		c := &b.columns[i]
		c.defs = append(c.defs, def)
		if b.leafColumns[i].Rep > 0 { // the column is inside a list
			c.reps = append(c.reps, rep)
		}
	}
}

// appendNull appends a null as the value of field s. pyarrow before release 26 cannot read a null in a list of a fixed size.
func (b *rowBuffer) appendNull(s *outputField, rep uint8) error {
	b.appendLevels(s, s.Def-1, rep) // That definition level says that the parent of s is present, but s is not.
	for _, list := range s.fixedLists {
		if list.IsTensor() && b.mayWiden && !b.readsParquet {
			return list.shapeMismatchError("is null")
		}
		b.markUneven(list.Field)
	}
	return nil
}

// parseValue consumes the value of field s, and appends it to the field's columns. rep is the repetition level of its
// first entry.
func (b *rowBuffer) parseValue(s *outputField, rep uint8) error {
	switch {
	case s.Kind == coltype.KindStruct && b.consume('{'):
		return b.parseObject(s, rep)
	case s.IsTensor() && b.consume('['):
		return b.parseTensor(s, rep)
	case s.Kind == coltype.KindList && b.consume('['):
		return b.parseList(s, rep)
	case s.Kind == coltype.KindMap && b.consume('{'):
		return b.parseMap(s, rep)
	}
	value, text := b.scanValue()
	switch {
	case value == nil:
		return errNotRow
	case value[0] == 'n': // null
		return b.appendNull(s, rep)
	case s.Placeholder != "" && b.mayWiden && !s.HoldsWithoutType(value):
		return b.typeMismatchError(s, value)
	}
	if v, isTyped := b.buffers.TypedValue(value); isTyped {
		return b.addTyped(s, v, value, rep)
	}
	if buffer := b.buffers.Lookup(value); buffer != nil {
		return b.addBuffer(s, buffer, rep)
	}
	if (value[0] == '{' || value[0] == '[') && b.buffers.UsedBy(value) != nil { // The column may store it as text.
		spelled, err := docbuffer.AppendText(nil, value, b.buffers)
		if err != nil {
			return b.typeMismatchError(s, value)
		}
		value, text = spelled, spelled
	}
	c, converter := &b.columns[s.firstColumn], s.Field
	if b.readsParquet && s.Kind == coltype.KindBytea {
		converter = &coltype.Field{Kind: coltype.KindBlob}
	}
	data, fits := converter.AppendConverted(c.data, value, text, s.isDeclared)
	if !fits || s.isInferredInteger && b.mayChange(s) && bytes.IndexByte(value, '.') >= 0 { // 1.0 in the sample makes a double too.
		return b.typeMismatchError(s, value)
	}
	if b.observeValue != nil {
		b.observeValue(s.Field, s.displayPath, text)
	}
	b.endValue(s, data, rep)
	return nil
}

// endValue completes an entry of a primitive field. data is that of its column, with the value.
func (b *rowBuffer) endValue(s *outputField, data []byte, rep uint8) {
	b.columns[s.firstColumn].data = data
	b.appendLevels(s, s.Def, rep)
	if len(data) >= maxPendingBytes {
		b.endPageInRow(s.firstColumn)
	}
}

// A misfitError rejects a value for which a wider type of its field may exist.
type misfitError struct {
	error
	field *coltype.Field
}

func (e misfitError) Unwrap() error { return e.error }

// misfitErrorf returns a misfitError. The message must have one of the phrases that package reasoncode demands.
func (s *outputField) misfitErrorf(format string, args ...any) error {
	return misfitError{reasoncode.Errorf(reasoncode.InferredSchema, format, args...), s.Field}
}

func (b *rowBuffer) typeMismatchError(s *outputField, value []byte) error {
	name, value := string(s.Kind), docbuffer.AppendSummary(nil, value, b.buffers)
	if len(s.children) == 0 {
		name = s.TypeName()
	}
	switch {
	case s.isDeclared:
		return fmt.Errorf("%s is %.60s, which does not fit the type %s: convert it with jq, or change columns", s.displayPath, value, name)
	case s.Origin == coltype.OriginInput:
		return s.misfitErrorf("%s is %.60s, but %s %s: set another type with columns on the sink",
			s.displayPath, value, reasoncode.InputTypePhrase, name)
	}
	return s.misfitErrorf("%s is %.60s, but %s gave it the type %s: set the types with columns on the sink",
		s.displayPath, value, reasoncode.InferredSchemaPhrase, name)
}

// parseList consumes a JSON array whose opening bracket has been read.
func (b *rowBuffer) parseList(s *outputField, rep uint8) error {
	length := 0
	for ; !b.consume(']'); length++ {
		if length > 0 && !b.consume(',') {
			return errNotRow
		}
		if err := b.parseValue(s.children[0], rep); err != nil {
			return err
		}
		rep = s.Rep + 1 // Further elements continue this list.
	}
	if length == 0 {
		b.appendLevels(s, s.Def, rep)
	}
	return b.checkLength(s, length)
}

// parseMap consumes a JSON object whose opening brace has been read, and whose members are the entries of a map.
func (b *rowBuffer) parseMap(s *outputField, rep uint8) error {
	if b.consume('}') {
		b.appendLevels(s, s.Def, rep)
		return nil
	}
	for {
		quoted, text := b.scanValue()
		if quoted == nil || quoted[0] != '"' || !b.consume(':') {
			return errNotRow
		}
		if err := b.addMapKey(s.children[0], quoted, text, rep); err != nil {
			return err
		}
		if err := b.parseValue(s.children[1], rep); err != nil || b.consume('}') {
			return err
		}
		if !b.consume(',') {
			return errNotRow
		}
		rep = s.Rep + 1 // Further entries continue this map.
	}
}

// addMapKey appends the name of a member as a key. The name of a key that is not a string is its JSON text.
func (b *rowBuffer) addMapKey(key *outputField, quoted, text []byte, rep uint8) error {
	if !key.IsSpelledAsString() && json.Valid(text) && string(jsonl.Trim(text)) != "null" {
		quoted = text
	}
	// The key of a map cannot be null, as a NaN would be in a column that does not hold floats.
	if v, isTyped := b.buffers.TypedValue(quoted); isTyped && v.Type == docbuffer.Float && !key.IsFloat() {
		quoted = v.AppendJSON(nil)
	}
	return b.parseOther(key, quoted, b.buffers, rep)
}

// parseObject consumes a JSON object whose opening brace has been read. Missing fields become null.
func (b *rowBuffer) parseObject(s *outputField, rep uint8) error {
	b.numObjects++
	objectID := b.numObjects
	for n, next := 0, 0; !b.consume('}'); n++ {
		if n > 0 && !b.consume(',') {
			return errNotRow
		}
		i, err := b.parseMemberName(s, next)
		if err != nil {
			return err
		}
		if i < 0 {
			continue
		}
		f := s.children[i]
		if b.lastObjectByField[f.id] == objectID {
			return fmt.Errorf("the line has %s twice, and a column holds one value", f.displayPath)
		}
		b.lastObjectByField[f.id] = objectID
		if err := b.parseValue(f, rep); err != nil {
			return err
		}
		next = i + 1
	}
	for _, f := range s.children {
		if b.lastObjectByField[f.id] == objectID {
			continue
		}
		if err := b.appendNull(f, rep); err != nil {
			return err
		}
	}
	return nil
}

// parseMemberName consumes the name of an object member and its colon, and returns the index of that field in s. It
// tries the expected index first, because members usually come in schema order.
//
// A member that is not in the schema is dropped if the user has declared the columns, or if its value is null. In that
// case parseMemberName consumes the value too, and returns -1. Any other unknown member is an error.
func (b *rowBuffer) parseMemberName(s *outputField, expected int) (int, error) {
	if b.peek() != '"' {
		return 0, errNotRow
	}
	if expected < len(s.children) {
		if key := s.children[expected].jsonKey; len(b.unparsed) > len(key) && string(b.unparsed[:len(key)]) == key {
			b.unparsed = b.unparsed[len(key):]
			return expected, nil
		}
	}
	quoted, name := b.scanValue()
	if quoted == nil || !b.consume(':') {
		return 0, errNotRow
	}
	name = coltype.UntypedName(name, b.buffers)
	if i, known := s.indexByName[string(name)]; known {
		return i, nil
	}
	switch value, _ := b.scanValue(); {
	case value == nil:
		return 0, errNotRow
	case s.isDeclared || value[0] == 'n':
		return -1, nil
	}
	limit := coltype.MaxColumnsPerField
	if s == b.layout {
		limit = s.MaxColumns()
	}
	if len(s.children) >= limit {
		return 0, fmt.Errorf("%s%.100s is one field too many, since at most %d columns are inferred there: if the names are data, "+
			"move them into a list with jq, or else set columns on the sink", s.displayPath, fieldpath.JQSelector(string(name)), limit)
	}
	remedy := "list them all"
	if b.usesInputTypes {
		remedy = "add it"
	}
	return 0, s.misfitErrorf("%s%.100s is not among the columns of %s: %s under columns on the sink",
		s.displayPath, fieldpath.JQSelector(string(name)), reasoncode.InferredSchemaPhrase, remedy)
}
