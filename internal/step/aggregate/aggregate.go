// Package aggregate groups lines of JSON, and gives each group its counts, sums, minima, maxima and means.
//
//	lines -> Combiner -> partials -> (shuffle by key) -> Reduce -> rows
//
// The rows are the same bytes however the lines were divided among Combiners, and in whatever order the partials come.
// So arithmetic is exact until a mean is printed, each number has one spelling, and merging two states never fails.
//
// A partial is one line: the key, a tab, the state of each field of Into, and a checksum (partial.go).
// The package has no goroutines.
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
	"unicode"

	"weir/internal/base/field"
	"weir/internal/step/jq"
)

// Field is a member of the result. In By, Expr is a jq filter. In Into, it is count, or one of count, sum, min, max and
// mean with a jq filter in parentheses.
type Field struct{ Name, Expr string }

// Spec says what makes a group, and what is computed for it. The members of a row are By and then Into, in this order.
type Spec struct{ By, Into []Field }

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

type function uint8

const (
	count function = iota
	sum
	minimum
	maximum
	mean
)

var functionNames = []string{"count", "sum", "min", "max", "mean"}

// column is a compiled Field.
type column struct {
	Field
	prefix   string // what stands before its value in a row: {"name": or ,"name":
	function function
	filter   int    // its index in the program; -1 for a plain count
	source   string // the text of that filter
}

// Aggregate is a compiled Spec. It is safe for concurrent use.
type Aggregate struct {
	program  *jq.Program
	by, into []column
	shape    uint32 // seeds the checksum of a partial, so that one with other keys or functions is refused

	mu    sync.Mutex
	nulls []field.Count // of the lines that Combiners have flushed, by filter
}

// Compile checks a Spec. Its error is a *FieldError.
func Compile(s Spec) (*Aggregate, error) {
	fields := slices.Concat(s.By, s.Into)
	if len(fields) == 0 {
		return nil, &FieldError{Text: "an aggregate needs by, into or both"}
	}
	var (
		columns []column
		filters []string
		places  []FieldError // where each filter begins
		shape   = fmt.Append(nil, len(s.By))
	)
	for i, f := range fields {
		if f.Name == "" {
			return nil, &FieldError{Text: "a field of the aggregate has no name"}
		}
		if slices.ContainsFunc(fields[:i], func(g Field) bool { return g.Name == f.Name }) {
			return nil, &FieldError{f.Name, 0, "the result has two fields of this name"}
		}
		name, _ := json.Marshal(f.Name) // a string cannot fail
		c, from, to := column{Field: f, prefix: "," + string(name) + ":", filter: -1}, 0, len(f.Expr)
		if i >= len(s.By) {
			var err error
			if c.function, from, to, err = parseCall(f); err != nil {
				return nil, err
			}
			shape = append(shape, byte(c.function))
		}
		if from >= 0 {
			if strings.TrimSpace(f.Expr[from:to]) == "" {
				return nil, &FieldError{f.Name, from, "a jq filter is missing, such as .bytes"}
			}
			c.filter, c.source = len(filters), f.Expr[from:to]
			filters, places = append(filters, f.Expr[from:to]), append(places, FieldError{Name: f.Name, Offset: from})
		}
		columns = append(columns, c)
	}
	columns[0].prefix = "{" + columns[0].prefix[1:]
	program, err := jq.Compile(filters...)
	if e, ok := errors.AsType[*jq.SyntaxError](err); ok {
		return nil, &FieldError{places[e.Filter].Name, places[e.Filter].Offset + e.Offset, e.Text}
	} else if err != nil {
		return nil, &FieldError{Text: err.Error()}
	}
	return &Aggregate{
		program: program, by: columns[:len(s.By)], into: columns[len(s.By):], shape: crc32.ChecksumIEEE(shape),
		nulls: make([]field.Count, len(filters)),
	}, nil
}

// Uses returns what the filters ask about where their lines come from.
func (a *Aggregate) Uses() jq.Uses { return a.program.Uses() }

// WarnTo names the log for warnings of text that looks like a number. Call it before Combiner.
func (a *Aggregate) WarnTo(log *slog.Logger) { a.program.WarnTo(log) }

// Missing says in how many lines each field was null. It leaves out counts, whose purpose is to pass over nulls.
func (a *Aggregate) Missing() (counts []field.Count) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, c := range slices.Concat(a.by, a.into) {
		if i < len(a.by) || c.function != count {
			n := a.nulls[c.filter]
			n.What = fmt.Sprintf("the field %s (%s)", c.Name, strings.Join(strings.Fields(c.Expr), " "))
			counts = append(counts, n)
		}
	}
	return counts
}

// parseCall reads a field of Into. Its filter is f.Expr[from:to]; from is -1 if it has none.
func parseCall(f Field) (fn function, from, to int, err error) {
	expr := strings.TrimRightFunc(f.Expr, unicode.IsSpace)
	name, _, called := strings.Cut(expr, "(")
	end := len(name) + closing(expr[len(name):])
	i := slices.Index(functionNames, strings.TrimSpace(name))
	switch {
	case i < 0:
		return 0, 0, 0, &FieldError{f.Name, 0, "expected count, or count, sum, min, max or mean of a filter, such as sum(.bytes)"}
	case function(i) == count && (!called || expr[len(name):] == "(*)"):
		return count, -1, 0, nil
	case !called:
		return 0, 0, 0, &FieldError{f.Name, len(expr), fmt.Sprintf("%s needs a filter, such as %[1]s(.bytes)", functionNames[i])}
	case end < len(expr)-1:
		return 0, 0, 0, &FieldError{f.Name, len(expr) - len(strings.TrimSpace(expr[end+1:])), fmt.Sprintf(
			"nothing may follow the parenthesis that closes %s(: compute within it, as in sum(.a + .b), or from several fields in a jq step downstream",
			functionNames[i])}
	case !strings.HasSuffix(expr, ")"):
		return 0, 0, 0, &FieldError{f.Name, len(expr), fmt.Sprintf("the expression must end with the parenthesis that closes %s(", functionNames[i])}
	}
	return function(i), len(name) + 1, len(expr) - 1, nil
}

// closing returns the offset of the parenthesis that closes the one at the start of text, or the length of text. It also gives up at
// a comment and at a filter within a string, which only jq can read.
func closing(text string) int {
	depth, quoted := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '#' && !quoted, strings.HasPrefix(text[i:], `\(`):
			return len(text)
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case c == '(' && !quoted:
			depth++
		case c == ')' && !quoted:
			if depth--; depth == 0 {
				return i
			}
		}
	}
	return len(text)
}
