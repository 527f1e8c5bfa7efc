// Package aggregate groups JSON lines and computes functions of each group, such as counts, sums and quantiles. It
// works like MapReduce with a combiner:
//
//	lines -> Combiner -> partials -> (shuffle by key) -> Reduce -> rows
//
// Each function accumulates a state for each group, such as a running sum. A partial (partial result) is one line: the
// group key, a tab, the state of each field of Spec.Into, and a checksum (partial.go). Windows over unbounded input store
// their state as key-value entries instead (entry.go).
//
// The rows are byte-identical no matter how the lines were divided among Combiners, or in what order the partials
// arrive. To guarantee that, arithmetic is exact until a mean is printed, every number has one canonical form, and
// merging two states never fails.
//
// Groups that do not fit in memory are spilled to sorted files. The package's only goroutine merges those files while
// Reduce writes the rows (reduce_prefetch.go). DESIGN.md explains the design.
package aggregate

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/expr/jq"
)

// Field is one member of an output row. In Spec.By, Expr is a jq filter. In Spec.Into, Expr is "count" or a function of
// jq filters, such as sum(.bytes).
type Field struct{ Name, Expr string }

// Spec defines an aggregate: By has the grouping keys, and Into has the values computed for each group. A row has the
// members of By followed by those of Into.
type Spec struct {
	By, Into []Field
	Window   *Window `json:",omitempty"` // if set, a row starts with window_start and window_end
}

// FieldError reports an error in a Spec.
type FieldError struct {
	Name   string // of the offending field; empty if the error is not specific to one
	Offset int    // in bytes, from the start of the field's Expr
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
	jsonPrefix string // the text before the column's value in a row: {"name": or ,"name":
	function   aggregateFunc
	// filterIndex is the index of the column's filter in the jq program, or noFilter or eventTimeFilter. The functions top,
	// min_by and max_by work on key-value pairs, and have two filters: this one gives the key of a pair, and the next one its
	// value.
	filterIndex         int
	filterText          string  // the source text of that filter
	maxPairs            int     // how many key-value pairs top, min_by or max_by retains
	quantileFraction    decimal // the first argument of quantile, from 0 to 1
	sameInputAsPrevious bool    // the column reads the same numbers as the previous one, like max(.ms) after mean(.ms)
}

// Special values of column.filterIndex.
const (
	noFilter        = -1 // a count without an argument
	eventTimeFilter = -2 // one of the two hidden columns that track the earliest and latest event time of a session window
)

// maxFields limits the fields of a row, because the stored state encodes a column index in two bytes.
const maxFields = 65_000

// Aggregate is a compiled Spec. It is safe for concurrent use.
type Aggregate struct {
	program            *jq.Program
	by, into           []column
	paneGrid           *Grid  // divides time into the slices (panes) that windows consist of; nil without a window
	timeColumn         column // extracts the event time for the window
	hasMultiValueState bool   // the state of some function is a collection of values, as for top, rather than a single value
	checksumSeed       uint32 // derived from the Spec, so that a partial made for other keys or functions is rejected
	maxRowBytes        int    // 0 means no limit

	mu         sync.Mutex
	nullCounts []fieldpath.Count // by filter index, over all lines that Combiners have flushed; protected by mu
}

// Compile validates and compiles a Spec. Any error is a *FieldError.
func Compile(s Spec) (*Aggregate, error) {
	fields := slices.Concat(s.By, s.Into)
	if err := checkNames(fields, s.Window != nil); err != nil {
		return nil, err
	}
	var (
		a       Aggregate
		columns []column
		filters filterList
		// specSummary collects the properties of the Spec that the format of a partial depends on.
		specSummary = fmt.Append(nil, len(s.By))
		err         error
	)
	for i, f := range fields {
		name, _ := json.Marshal(f.Name) // a string always encodes successfully
		c := column{Field: f, jsonPrefix: "," + string(name) + ":", filterIndex: noFilter}
		arguments := []argument{{text: f.Expr}}
		if i >= len(s.By) {
			if arguments, err = c.parseCall(); err != nil {
				return nil, err
			}
			specSummary = append(specSummary, byte(c.function))
			if c.function == funcTop {
				specSummary = fmt.Append(specSummary, c.maxPairs)
			}
			a.hasMultiValueState = a.hasMultiValueState || c.function.hasCollectionState()
		}
		filters.add(&c, arguments...)
		if i > len(s.By) {
			previous := &columns[i-1]
			c.sameInputAsPrevious = c.filterText == previous.filterText && c.function.hasNumericState() && previous.function.hasNumericState()
		}
		columns = append(columns, c)
	}
	a.by, a.into = columns[:len(s.By)], columns[len(s.By):]
	if w := s.Window; w == nil {
		columns[0].jsonPrefix = "{" + columns[0].jsonPrefix[1:]
	} else {
		if a.paneGrid, err = newGrid(w); err != nil {
			return nil, err
		}
		a.timeColumn.Field = Field{TimeField, w.Time}
		filters.add(&a.timeColumn, argument{text: w.Time})
		specSummary = fmt.Append(specSummary, "window", a.paneGrid.paneLength, a.paneGrid.gap, w.Zone)
		if w.Weeks || w.Months > 0 {
			specSummary = fmt.Append(specSummary, "calendar", a.paneGrid.monthsPerPane)
		}
		if w.Gap > 0 {
			// A session window ends after a gap without events. It gets two hidden columns, for its earliest and latest event time.
			a.into = append([]column{{function: funcMin, filterIndex: eventTimeFilter}, {function: funcMax, filterIndex: eventTimeFilter}}, a.into...)
		}
	}
	if a.program, err = filters.compile(); err != nil {
		return nil, err
	}
	a.checksumSeed = crc32.ChecksumIEEE(specSummary)
	a.nullCounts = make([]fieldpath.Count, len(filters.texts))
	return &a, nil
}

func checkNames(fields []Field, windowed bool) error {
	if len(fields) == 0 {
		return &FieldError{Text: "an aggregate needs by, into or both"}
	}
	if len(fields) > maxFields {
		return &FieldError{Text: fmt.Sprintf("an aggregate can have at most %d fields", maxFields)}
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

// filterList collects the jq filters of all columns, so that they can be compiled into one program.
type filterList struct {
	texts     []string
	positions []FieldError // the field and offset at which each filter starts, for error messages
}

func (l *filterList) add(c *column, filters ...argument) {
	if len(filters) > 0 {
		c.filterIndex, c.filterText = len(l.texts), filters[0].text
	}
	for _, f := range filters {
		l.texts = append(l.texts, f.text)
		l.positions = append(l.positions, FieldError{Name: c.Name, Offset: f.offset})
	}
}

func (l *filterList) compile() (*jq.Program, error) {
	for i, text := range l.texts {
		if strings.TrimSpace(text) == "" {
			return nil, &FieldError{l.positions[i].Name, l.positions[i].Offset, "a jq filter is missing, such as .bytes"}
		}
	}
	program, err := jq.Compile(l.texts...)
	if e, ok := errors.AsType[*jq.SyntaxError](err); ok {
		return nil, &FieldError{l.positions[e.Filter].Name, l.positions[e.Filter].Offset + e.Offset, e.Text}
	} else if err != nil {
		return nil, &FieldError{Text: err.Error()}
	}
	return program, nil
}

// Grid returns the division of time into panes, the non-overlapping slices that windows consist of. It returns nil if
// the aggregate has no window.
func (a *Aggregate) Grid() *Grid { return a.paneGrid }

// SourceUsage reports whether the filters ask where a line came from, through the jq variable $meta or the function
// input_filename.
func (a *Aggregate) SourceUsage() jq.SourceUsage { return a.program.SourceUsage() }

// Interpreted returns the parts of the filters that run in the jq interpreter because they could not be compiled.
func (a *Aggregate) Interpreted() []string { return a.program.Interpreted() }

// Reads returns the set of fields that the filters read from a line. If a filter may output the entire line, as the
// field jq.FieldUsage.Passes indicates, Reads returns the zero value. That means that all fields are needed.
func (a *Aggregate) Reads() jq.FieldUsage {
	if reads := a.program.Reads(); !reads.Passes {
		return reads
	}
	return jq.FieldUsage{}
}

// Program returns the compiled filters, which may be configured before a Combiner is created.
func (a *Aggregate) Program() *jq.Program { return a.program }

// NumberUse returns the fields of a line that the aggregate uses as numbers.
func (a *Aggregate) NumberUse() (use jq.NumberUse) {
	for _, c := range slices.Concat(a.by, a.into) {
		if c.filterText != "" {
			use.Add(c.filterText, c.function == funcSum || c.function == funcMean || c.function == funcQuantile)
		}
	}
	return use
}

// SetMaxRowBytes makes rows longer than limit fail with a *LimitError. Call it before any row is built.
func (a *Aggregate) SetMaxRowBytes(limit int) { a.maxRowBytes = limit }

// Missing returns, for each field of the aggregate, the number of lines in which its filter gave null. It implements
// fieldpath.MissingCounter, to which a null is a missing field. A warning reports these counts. Fields that are computed
// by count are omitted, because skipping nulls is the purpose of that function.
func (a *Aggregate) Missing() (counts []fieldpath.Count) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, c := range slices.Concat(a.by, a.into) {
		if i < len(a.by) || c.function != funcCount && c.filterIndex != eventTimeFilter {
			n := a.nullCounts[c.filterIndex]
			n.What = fmt.Sprintf("the field %s (%s)", c.Name, c.displayExpr())
			counts = append(counts, n)
		}
	}
	return counts
}

// displayExpr returns the column's expression on a single line, for use in messages.
func (c *column) displayExpr() string { return strings.Join(strings.Fields(c.Expr), " ") }
