// Package aggregate groups lines of JSON, and computes functions of each group, such as counts, sums and quantiles.
//
//	lines -> Combiner -> partials -> (shuffle by key) -> Reduce -> rows
//
// The rows are the same bytes however the lines were divided among Combiners, and in whatever order the partials come.
// So arithmetic is exact until a mean is printed, each number has one spelling, and merging two states never fails.
//
// A partial is one line: the key, a tab, the state of each field of Into, and a checksum (partial.go).
// Windows over an endless input keep their state as entries instead (entry.go).
// The only goroutine merges spilled runs while Reduce prints their rows (ahead.go). DESIGN.md has the reasons.
package aggregate

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/step/jq"
)

// Field is a member of the result. In By, Expr is a jq filter. In Into, it is count, or a function of jq filters, such as
// sum(.bytes).
type Field struct{ Name, Expr string }

// Spec says what makes a group, and what is computed for it. The members of a row are By and then Into, in this order.
type Spec struct {
	By, Into []Field
	Window   *Window `json:",omitempty"` // With it, a row begins with window_start and window_end.
}

// FieldError is a mistake in a Spec.
type FieldError struct {
	Name   string // of the field; "" if the mistake is in none
	Offset int    // in bytes from the start of its Expr
	Text   string // one sentence
}

func (e *FieldError) Error() string {
	if e.Name == "" {
		return e.Text
	}
	return e.Name + ": " + e.Text
}

// column is a compiled Field.
type column struct {
	Field
	prefix   string // what stands before its value in a row: {"name": or ,"name":
	function function
	filter   int     // its index in the program, noFilter or lineTime. The filter of a pair's value is the next one.
	source   string  // the text of that filter
	keeps    int     // how many pairs top, min_by or max_by keeps
	share    decimal // of a quantile
	repeats  bool    // It reads the numbers of the column before it, as max(.ms) does after mean(.ms).
}

const (
	noFilter = -1 // of a plain count
	lineTime = -2 // of the first two columns of sessions, which have the least and the greatest time
)

// fieldsMax is the most fields of a row. An item names its column in two bytes.
const fieldsMax = 65_000

// Aggregate is a compiled Spec. It is safe for concurrent use.
type Aggregate struct {
	program   *jq.Program
	by, into  []column
	grid      *Grid  // nil without a window
	time      column // of the window
	lists     bool   // Some function keeps a list or items.
	shape     uint32 // seeds the checksum of a partial, so that one with other keys or functions is refused
	recordMax int    // the longest row in bytes; 0 = any

	mu    sync.Mutex
	nulls []fieldpath.Count // of the lines that Combiners have flushed, by filter
}

// Compile checks a Spec. Its error is a *FieldError.
func Compile(s Spec) (*Aggregate, error) {
	fields := slices.Concat(s.By, s.Into)
	if err := checkNames(fields, s.Window != nil); err != nil {
		return nil, err
	}
	var (
		a       Aggregate
		columns []column
		filters filterList
		shape   = fmt.Append(nil, len(s.By))
		err     error
	)
	for i, f := range fields {
		name, _ := json.Marshal(f.Name) // a string cannot fail
		c := column{Field: f, prefix: "," + string(name) + ":", filter: noFilter}
		arguments := []argument{{text: f.Expr}}
		if i >= len(s.By) {
			if arguments, err = c.parseCall(); err != nil {
				return nil, err
			}
			shape = append(shape, byte(c.function))
			if c.function == top {
				shape = fmt.Append(shape, c.keeps)
			}
			a.lists = a.lists || c.function.hasElements()
		}
		filters.add(&c, arguments...)
		if i > len(s.By) {
			before := &columns[i-1]
			c.repeats = c.source == before.source && c.function.takesNumbers() && before.function.takesNumbers()
		}
		columns = append(columns, c)
	}
	a.by, a.into = columns[:len(s.By)], columns[len(s.By):]
	if w := s.Window; w == nil {
		columns[0].prefix = "{" + columns[0].prefix[1:]
	} else {
		if a.grid, err = newGrid(w); err != nil {
			return nil, err
		}
		a.time.Field = Field{TimeField, w.Time}
		filters.add(&a.time, argument{text: w.Time})
		shape = fmt.Append(shape, "window", a.grid.step, a.grid.gap, w.Zone)
		if w.Weeks || w.Months > 0 {
			shape = fmt.Append(shape, "calendar", a.grid.months)
		}
		if w.Gap > 0 {
			a.into = append([]column{{function: minimum, filter: lineTime}, {function: maximum, filter: lineTime}}, a.into...)
		}
	}
	if a.program, err = filters.compile(); err != nil {
		return nil, err
	}
	a.shape = crc32.ChecksumIEEE(shape)
	a.nulls = make([]fieldpath.Count, len(filters.texts))
	return &a, nil
}

func checkNames(fields []Field, windowed bool) error {
	if len(fields) == 0 {
		return &FieldError{Text: "an aggregate needs by, into or both"}
	}
	if len(fields) > fieldsMax {
		return &FieldError{Text: fmt.Sprintf("an aggregate can have at most %d fields", fieldsMax)}
	}
	for i, f := range fields {
		switch {
		case f.Name == "":
			return &FieldError{Text: "a field of the aggregate has no name"}
		case slices.ContainsFunc(fields[:i], func(g Field) bool { return g.Name == f.Name }):
			return &FieldError{f.Name, 0, "the result has two fields of this name"}
		case windowed && (f.Name == startField || f.Name == endField):
			return &FieldError{f.Name, 0, "the window gives each row a field of this name: rename this one"}
		}
	}
	return nil
}

// filterList has the jq filters of all columns.
type filterList struct {
	texts  []string
	places []FieldError // where each begins
}

func (l *filterList) add(c *column, filters ...argument) {
	if len(filters) > 0 {
		c.filter, c.source = len(l.texts), filters[0].text
	}
	for _, f := range filters {
		l.texts = append(l.texts, f.text)
		l.places = append(l.places, FieldError{Name: c.Name, Offset: f.offset})
	}
}

func (l *filterList) compile() (*jq.Program, error) {
	for i, text := range l.texts {
		if strings.TrimSpace(text) == "" {
			return nil, &FieldError{l.places[i].Name, l.places[i].Offset, "a jq filter is missing, such as .bytes"}
		}
	}
	program, err := jq.Compile(l.texts...)
	if e, ok := errors.AsType[*jq.SyntaxError](err); ok {
		return nil, &FieldError{l.places[e.Filter].Name, l.places[e.Filter].Offset + e.Offset, e.Text}
	} else if err != nil {
		return nil, &FieldError{Text: err.Error()}
	}
	return program, nil
}

// Grid returns the panes of the window, or nil if there is no window.
func (a *Aggregate) Grid() *Grid { return a.grid }

// Uses returns what the filters ask about where their lines come from.
func (a *Aggregate) Uses() jq.Uses { return a.program.Uses() }

// Interpreted returns the parts of the expressions that are not compiled.
func (a *Aggregate) Interpreted() []string { return a.program.Interpreted() }

// Reads returns what the filters need of a line. One that gives the line itself needs all of it.
func (a *Aggregate) Reads() jq.Reads {
	if reads := a.program.Reads(); !reads.Passes {
		return reads
	}
	return jq.Reads{}
}

// WarnTo names the log for warnings of text that looks like a number. Call it before Combiner.
func (a *Aggregate) WarnTo(log *slog.Logger) { a.program.WarnTo(log) }

// SetMaxRowBytes makes a row of more than recordMax bytes a *LimitError. Call it before any row is made.
func (a *Aggregate) SetMaxRowBytes(recordMax int) { a.recordMax = recordMax }

// Missing says in how many lines each field was null. It leaves out counts, whose purpose is to pass over nulls.
func (a *Aggregate) Missing() (counts []fieldpath.Count) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, c := range slices.Concat(a.by, a.into) {
		if i < len(a.by) || c.function != count && c.filter != lineTime {
			n := a.nulls[c.filter]
			n.What = fmt.Sprintf("the field %s (%s)", c.Name, c.inLine())
			counts = append(counts, n)
		}
	}
	return counts
}

// inLine returns the expression of a column for a message.
func (c *column) inLine() string { return strings.Join(strings.Fields(c.Expr), " ") }
