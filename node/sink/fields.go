package sink

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"

	"weir/internal/jq"
	"weir/stream"
)

// value is what a row has in one column. The line itself and a header are a jq.String, though they may be any bytes.
type value struct {
	kind jq.Kind
	text []byte // a string without its quotes, anything else as JSON
}

// fields finds the values of rows. It scans a line once, and allocates nothing for it. One goroutine at a time uses it.
type fields struct {
	columns []field
	machine *jq.Machine // nil: no column has a field of JSON
	needs   string      // the first column that has one

	values []value
	texts  []byte // of values
}

// field is a column, and how its value is found.
type field struct {
	Column
	key    bool // of upsert
	asJSON bool // a string keeps its quotes

	// path is filters of the machine. A name may have dots itself, so for a.b.c they select "a.b.c", then "a", in that "b.c",
	// then "b", and in that "c".
	path []int
}

func newFields(columns []Column, upsert []string) *fields {
	f := &fields{values: make([]value, len(columns))}
	var filters []string
	for _, c := range columns {
		column := field{Column: c, key: slices.Contains(upsert, c.Name)}
		if c.JSON != "" && c.Header == "" {
			for _, filter := range pathFilters(c.JSON) {
				column.path, filters = append(column.path, len(filters)), append(filters, filter)
			}
			f.needs = cmp.Or(f.needs, c.Name)
		}
		f.columns = append(f.columns, column)
	}
	if len(filters) > 0 {
		program, err := jq.Compile(filters...)
		if err != nil {
			panic(err) // all names are quoted
		}
		f.machine = program.Machine(math.MaxInt32) // a field is no longer than its record
	}
	return f
}

// pathFilters are the filters of field.path.
func pathFilters(path string) (filters []string) {
	member := func(name string) string {
		text, _ := json.Marshal(name) // any text can be
		return "[" + string(text) + "]"
	}
	for object := "."; ; {
		filters = append(filters, object+member(path))
		name, rest, nested := strings.Cut(path, ".")
		if !nested {
			return filters
		}
		object, path = object+member(name), rest
		filters = append(filters, object)
	}
}

// of returns the values of a row, which are valid until the next call. A line that does not fit the columns is a stream.Poison.
func (f *fields) of(ctx context.Context, r *row) (_ []value, err error) {
	if err := f.load(r.body); err != nil {
		return nil, stream.Poison(err)
	}
	if f.texts = f.texts[:0]; cap(f.texts) > bufferKeepMax {
		f.texts = nil
	}
	for i := range f.columns {
		c, v, from := &f.columns[i], value{kind: jq.String}, len(f.texts)
		switch {
		case c.isLine():
			v.text = r.body
		case c.Header != "":
			text, has := r.header[c.Header]
			if f.texts = append(f.texts, text...); !has {
				v.kind = jq.Null
			}
			v.text = f.texts[from:]
		default:
			if v.kind, err = f.find(ctx, c); err != nil {
				return nil, err
			}
			v.text = f.texts[from:]
		}
		// NULL equals nothing in a unique key, so each load would add such a row again.
		if c.key && (len(v.text) == 0 || c.asJSON && string(v.text) == `""`) {
			return nil, stream.Poison(fmt.Errorf("column %s is the key of upsert, and the line has no value for it", c.Name))
		}
		f.values[i] = v
	}
	return f.values, nil
}

// load scans a line, if a column has a field of it.
func (f *fields) load(line []byte) error {
	const none = "column %s needs a JSON object, and the line is none"
	if f.machine == nil {
		return nil
	}
	if !bytes.HasPrefix(bytes.TrimLeft(line, " \t\r\n"), []byte("{")) {
		return fmt.Errorf(none, f.needs)
	}
	if err := f.machine.Load(line); err != nil {
		return fmt.Errorf(none+" (%w)", f.needs, err)
	}
	return nil
}

// find appends the text of a field to texts, unless the field is missing or null.
func (f *fields) find(ctx context.Context, c *field) (jq.Kind, error) {
	for i, filter := range c.path {
		found, err := f.machine.Run(ctx, filter) // a path into an object has one output
		if err != nil {
			return jq.Null, err
		}
		switch kind, leads := found[0].Kind(), i%2 == 1; {
		case leads && kind != jq.Object:
			return jq.Null, nil
		case leads || kind == jq.Null:
		case c.asJSON || kind != jq.String:
			f.texts = found[0].AppendWritten(f.texts)
			return kind, nil
		default:
			f.texts = found[0].AppendText(f.texts)
			return kind, nil
		}
	}
	return jq.Null, nil
}
