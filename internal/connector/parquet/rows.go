package parquet

import (
	"encoding/json"
	"errors"
	"fmt"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
)

var errNoRow = errors.New("the line is no JSON object with fields, which a row of Parquet must be: make one with parse or jq")

// rows parses lines, checks them and spreads their values over the columns, all in one pass.
type rows struct {
	*encoding
	columns []entries
	count   int64
	size    int
	writer  pageWriter

	rest    []byte  // of the line that is being added
	objects int64   // how many were begun
	seen    []int64 // by the id of a shape: the last object that had this field
}

// entries is what a column has collected.
type entries struct {
	defs, reps []uint8 // reps is empty outside of lists.
	data       []byte  // in the encoding PLAIN, but with a byte for each boolean

	keptEntries, keptBytes int // of complete rows

	pages []page // They come before the entries above.
}

func (r *rows) Size() int { return r.size }

func (r *rows) prepare() {
	if r.columns == nil {
		r.columns = make([]entries, len(r.leaves))
		r.seen = make([]int64, len(r.schema))
	}
}

func (r *rows) Add(line []byte) error {
	if r.root == nil {
		return errNoRow
	}
	r.prepare()
	r.rest = jsonl.Trim(line)
	err := errNoRow
	if r.takes('{') {
		err = r.object(r.root, 0)
	}
	if err == nil && len(r.rest) > 0 {
		err = errNoRow
	}
	r.rest = nil
	if err != nil {
		r.undo()
		return err
	}
	r.count++
	for i := range r.columns {
		c := &r.columns[i]
		r.size += len(c.defs) - c.keptEntries + max(len(c.reps)-c.keptEntries, 0) + len(c.data) - c.keptBytes
		c.keptEntries = len(c.defs)
		c.keptBytes = len(c.data)
		if spare := cap(c.data) - len(c.data); spare < len(c.data)/16 { // Doubling leaves much less garbage than append does.
			c.data = append(make([]byte, 0, 2*len(c.data)), c.data...)
		}
	}
	return nil
}

// undo drops what was added of a line.
func (r *rows) undo() {
	for i := range r.columns {
		c := &r.columns[i]
		c.defs = c.defs[:c.keptEntries]
		c.reps = c.reps[:min(c.keptEntries, len(c.reps))]
		c.data = c.data[:c.keptBytes]
	}
}

// peek skips white space, and returns the next byte, or 0 at the end.
func (r *rows) peek() byte {
	for ; len(r.rest) > 0; r.rest = r.rest[1:] {
		if c := r.rest[0]; c > ' ' || c != ' ' && c != '\t' && c != '\r' && c != '\n' {
			return c
		}
	}
	return 0
}

func (r *rows) takes(c byte) bool {
	if r.peek() != c {
		return false
	}
	r.rest = r.rest[1:]
	return true
}

// token takes a value, or returns nil if that is not valid. text is the content of a string, and else the value too.
func (r *rows) token() (value, text []byte) {
	first := r.peek()
	if n := fieldpath.ScalarLength(r.rest); n > 0 {
		value = r.rest[:n]
		r.rest = r.rest[n:]
		if first == '"' {
			return value, value[1 : n-1]
		}
		return value, value
	}
	value = fieldpath.FirstValue(r.rest)
	r.rest = r.rest[len(value):]
	if !json.Valid(value) {
		return nil, nil
	}
	value = jsonl.FixUnicode(value)
	return value, fieldpath.AppendUnquoted(nil, value)
}

// enter adds an entry to each column of a shape.
func (r *rows) enter(s *shape, def, rep uint8) {
	for i := s.first; i < s.end; i++ {
		c := &r.columns[i]
		c.defs = append(c.defs, def)
		if r.leaves[i].rep > 0 {
			c.reps = append(c.reps, rep)
		}
	}
}

func (r *rows) value(s *shape, rep uint8) error {
	switch {
	case s.Kind == kindStruct && r.takes('{'):
		return r.object(s, rep)
	case s.Kind == kindList && r.takes('['):
		return r.list(s, rep)
	}
	value, text := r.token()
	switch {
	case value == nil:
		return errNoRow
	case value[0] == 'n':
		r.enter(s, s.def-1, rep)
		return nil
	}
	c := &r.columns[s.first]
	data, fits := s.convert(c.data, value, text, r.declared)
	if !fits {
		return r.misfit(s, value)
	}
	c.data = data
	r.enter(s, s.def, rep)
	return nil
}

func (r *rows) misfit(s *shape, value []byte) error {
	name := string(s.Kind)
	if s.Kind == kindDecimal {
		name = fmt.Sprintf("decimal(%d,%d)", s.Precision, s.Scale)
	}
	if r.declared {
		return fmt.Errorf("%s is %.60s, which does not fit the type %s: convert it with jq, or change columns", s.label, value, name)
	}
	return fmt.Errorf("%s is %.60s, but %s gave it the type %s: set the types by columns on the sink", s.label, value, connector.InferredSchemaPhrase, name)
}

// list takes what follows an opening bracket.
func (r *rows) list(s *shape, rep uint8) error {
	if r.takes(']') {
		r.enter(s, s.def, rep)
		return nil
	}
	for {
		if err := r.value(s.Fields[0], rep); err != nil || r.takes(']') {
			return err
		}
		if !r.takes(',') {
			return errNoRow
		}
		rep = s.rep + 1
	}
}

// object takes what follows an opening brace. A missing field is null.
func (r *rows) object(s *shape, rep uint8) error {
	r.objects++
	this := r.objects
	for n, next := 0, 0; !r.takes('}'); n++ {
		if n > 0 && !r.takes(',') {
			return errNoRow
		}
		i, err := r.name(s, next)
		if err != nil {
			return err
		}
		if i < 0 {
			continue
		}
		f := s.Fields[i]
		if r.seen[f.id] == this {
			return fmt.Errorf("the line has %s twice, and a column holds one value", f.label)
		}
		r.seen[f.id] = this
		if err := r.value(f, rep); err != nil {
			return err
		}
		next = i + 1
	}
	for _, f := range s.Fields {
		if r.seen[f.id] != this {
			r.enter(f, s.def, rep)
		}
	}
	return nil
}

// name takes the name of a member, and returns the index of its field, which is mostly the expected one. If the member is left out, it
// takes its value too, and returns -1.
func (r *rows) name(s *shape, expected int) (int, error) {
	if r.peek() != '"' {
		return 0, errNoRow
	}
	if expected < len(s.Fields) {
		if key := s.Fields[expected].key; len(r.rest) > len(key) && string(r.rest[:len(key)]) == key {
			r.rest = r.rest[len(key):]
			return expected, nil
		}
	}
	quoted, name := r.token()
	if quoted == nil || !r.takes(':') {
		return 0, errNoRow
	}
	if i, known := s.byName[string(name)]; known {
		return i, nil
	}
	switch value, _ := r.token(); {
	case value == nil:
		return 0, errNoRow
	case r.declared || value[0] == 'n':
		return -1, nil
	}
	return 0, fmt.Errorf("%s%.100s is not among the columns of %s: name all by columns on the sink",
		s.label, fieldpath.JQSelector(string(name)), connector.InferredSchemaPhrase)
}
