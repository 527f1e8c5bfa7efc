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
	"weir/internal/step/jq"
	"weir/stream"
)

// textsKeepMax is the largest buffer that is kept for the next row, in bytes. A rare huge line must not hold its memory.
const textsKeepMax = 4 << 20

// Value is what a row has in one column. The line itself and a header are a jq.String, though they may be any bytes.
// So is a null that is stored as JSON.
type Value struct {
	Kind jq.Kind
	Text []byte // a string without its quotes, anything else as JSON
}

// fields finds the values of rows. It scans a line once, and allocates nothing for it. One goroutine at a time uses it.
type fields struct {
	columns []finder
	machine *jq.Machine // nil: no column has a field of JSON
	needs   string      // the first column that has one

	values []Value
	texts  []byte // of values
}

// finder is a column, and how its value is found.
type finder struct {
	Column
	key    bool // of upsert
	asJSON bool // the column is of a JSON type: a string keeps its quotes
	binary bool // the column takes any bytes: the line is stored as it is
	noNULL bool // the column refuses NULL: if it is of a JSON type, null is a value

	path   fieldpath.Path
	filter int // of the machine, if the path is a name: the scan that validates the line has found the member then
}

func newFields(columns []Column, upsert []string) *fields {
	f := &fields{values: make([]Value, len(columns))}
	var filters []string
	for _, c := range columns {
		column := finder{Column: c, key: slices.Contains(upsert, c.Name), path: fieldpath.Parse(c.JSON), filter: len(filters)}
		if c.JSON != "" && c.Header == "" {
			if column.path.IsPlainName() {
				name, _ := json.Marshal(c.JSON) // any text can be
				filters = append(filters, ".["+string(name)+"]")
			}
			f.needs = cmp.Or(f.needs, c.Name)
		}
		f.columns = append(f.columns, column)
	}
	if f.needs != "" {
		program, err := jq.Compile(filters...)
		if err != nil {
			panic(err) // all names are quoted
		}
		f.machine = program.NewMachine(math.MaxInt32) // a field is no longer than its record
	}
	return f
}

// skips reports whether a row is an empty line where lines are JSON. Among lines of text, an empty one is a row like any other.
func (f *fields) skips(r Row) bool {
	return fieldpath.IsBlank(r.Body) && slices.ContainsFunc(f.columns, func(c finder) bool { return c.JSON != "" || c.asJSON && c.IsLine() })
}

// skipping wraps do. It gives the transaction its check, and has it ignore the rows that f skips.
func (f *fields) skipping(ctx context.Context, do func(Transaction) error) func(Transaction) error {
	return func(tx Transaction) error {
		insert := tx.Insert
		tx.check = func(r *Row) error {
			if f.skips(*r) {
				return nil
			}
			_, err := f.of(ctx, r)
			return err
		}
		tx.Insert = func(part []Row) error {
			if slices.ContainsFunc(part, f.skips) {
				if part = slices.DeleteFunc(slices.Clone(part), f.skips); len(part) == 0 {
					return nil
				}
			}
			return insert(part)
		}
		return do(tx)
	}
}

// of returns the values of a row, which are valid until the next call. A line that does not fit the columns is a stream.Poison.
func (f *fields) of(ctx context.Context, r *Row) (_ []Value, err error) {
	line := fieldpath.TrimLine(r.Body)
	if err := f.load(line); err != nil {
		return nil, stream.Poison(err)
	}
	f.texts = f.texts[:0]
	if cap(f.texts) > textsKeepMax {
		f.texts = nil
	}
	for i := range f.columns {
		c := &f.columns[i]
		v := Value{Kind: jq.String}
		from := len(f.texts)
		switch {
		case c.IsLine():
			v.Text = line
			if len(line) < len(r.Body) && (c.binary || !c.asJSON && !isTextLine(r)) {
				v.Text = r.Body
			}
		case c.Header != "":
			text, has := r.header[c.Header]
			f.texts = append(f.texts, text...)
			if !has {
				v.Kind = jq.Null
			}
			v.Text = f.texts[from:]
		default:
			v.Kind, err = f.find(ctx, c, line)
			if err != nil {
				return nil, err
			}
			v.Text = f.texts[from:]
		}
		// NULL equals nothing in a unique key, so each load would add such a row again.
		if c.key && (len(v.Text) == 0 || c.asJSON && string(v.Text) == `""`) {
			return nil, stream.Poison(fmt.Errorf("column %s is the key of upsert, and the line has no value for it", c.Name))
		}
		if c.binary && c.JSON != "" {
			v.Text = f.unhex(v.Text)
		}
		if v.Kind == jq.Null && c.asJSON && c.noNULL {
			if null := c.path.FindRaw(line); len(null) > 0 {
				v = Value{jq.String, null}
			}
		}
		f.values[i] = v
	}
	return f.values, nil
}

// unhex returns the bytes of a text such as \x00ff, which is how Postgres prints them. Any other text stands for itself.
func (f *fields) unhex(text []byte) []byte {
	digits, ok := bytes.CutPrefix(text, []byte(`\x`))
	if !ok {
		return text
	}
	from := len(f.texts)
	texts, err := hex.AppendDecode(f.texts, digits)
	if err != nil {
		return text
	}
	f.texts = texts
	return texts[from:]
}

// isTextLine reports whether a row is a line of text, and neither a whole file nor a piece of binary data.
func isTextLine(r *Row) bool {
	return r.header[stream.HeaderRecord] != stream.RecordFile && utf8.Valid(r.Body) && bytes.IndexByte(r.Body, 0) < 0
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
func (f *fields) find(ctx context.Context, c *finder, line []byte) (jq.Kind, error) {
	var written []byte
	if c.path.IsPlainName() {
		found, err := f.machine.Run(ctx, c.filter) // a member of an object is one output
		if err != nil || found[0].Kind() == jq.Null {
			return jq.Null, err
		}
		written = found[0].RawJSON()
	} else {
		written = c.path.Find(line)
	}
	if c.asJSON {
		f.texts = append(f.texts, written...)
	} else {
		f.texts = fieldpath.AppendUnquoted(f.texts, written)
	}
	return jq.KindOf(written), nil
}
