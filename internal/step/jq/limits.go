package jq

// The limits of builtins that cost more than the size of their input, or that descend into it. Values share their parts, so even a
// small heap can hold one whose text would have terabytes.

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strings"

	"github.com/itchyny/gojq"

	"weir/internal/step/pattern"
)

const (
	// digitsMax is the length of the longest number that gojq gets. Reading one costs the square of it, here some 20 ms.
	digitsMax = 100_000
	// itemBytes is what an item of an array takes, and matchBytes about what each group of a match does.
	itemBytes, matchBytes = 16, 200
	// escapedBytesMax is the most that a format makes of one byte, as in &quot;.
	escapedBytesMax = 6
	// subscriptBytesMax is the size of the largest array in .[array], which compares it with each position of the input.
	subscriptBytesMax = 4 << 10
	// besselMax is the highest order of jn and yn, which take a step for each.
	besselMax = 1_000_000
	// patternsMax is how many patterns a Machine keeps.
	patternsMax = 32
)

var errDigits = fmt.Errorf("a number has more than %d digits", digitsMax)

// A native is a Go function that gojq calls with an input and arguments.
type native func(m *Machine, v any, args []any) any

// limits has the check that runs before each costly builtin. It aborts the Run, or returns nil to leave the call to gojq, or computes the
// result under the guard and returns it in an array.
var limits = []struct {
	builtins string
	check    native
}{
	{"flatten/0 flatten/1", func(m *Machine, v any, _ []any) any { return m.guard.reserve(m.size(v, 0)) }},
	{"bsearch/1", func(m *Machine, _ any, args []any) any { return m.guard.reserve(m.size(args[0], 0)) }},
	{"format/1 _tocsv/0 _totsv/0 _tosh/0 _tohtml/0 _touri/0 _tourid/0 _tobase64d/0", func(m *Machine, v any, _ []any) any {
		return m.guard.reserve(escapedBytesMax * m.size(v, 0))
	}},
	{"explode/0 fromjson/0", func(m *Machine, v any, _ []any) any { return m.guard.reserve(itemBytes * ownSize(v)) }},
	{"add/0 join/1", limitJoin},
	{"split/1", limitSplit},
	{"transpose/0", limitTranspose},
	{"tonumber/0", func(_ *Machine, v any, _ []any) any {
		s, _ := v.(string)
		return abortIf(len(s) > digitsMax && isInteger([]byte(s[1:digitsMax])), errDigits)
	}},
	{"jn/2 yn/2", func(_ *Machine, _ any, args []any) any {
		n, _ := gojq.ToFloat64(args[0])
		return abortIf(math.Abs(n) > besselMax, fmt.Errorf("jn and yn take an order of %d at most", besselMax))
	}},
	{"setpath/2", func(m *Machine, _ any, args []any) any { return m.limitPath(args[0]) }},
	{"delpaths/1", limitDeletion},
	{"test/1 test/2 match/1 match/2 capture/1 capture/2", limitSearch(false)},
	{"scan/1 scan/2 splits/1 splits/2 split/2", limitSearch(true)},
	{"indices/1 index/1 rindex/1", limitIndices},
	{"fromdate/0 fromdateiso8601/0", fromDate},
	{"strptime/1", strptime},
	{"gmtime/0", breakDown},
	{"mktime/0", makeTime},
	{"strftime/1", formatSeconds},
	{"contains/1", containing},
	{"min/0 _min_by/1", byKeys(extremeItem(true))},
	{"max/0 _max_by/1", byKeys(extremeItem(false))},
	{"sort/0 _sort_by/1", byKeys(sortedItems)},
	{"_group_by/1", byKeys(groupedItems)},
	{"unique/0 _unique_by/1", byKeys(uniqueItems)},
}

// helpers are the functions that rewritten filters call.
var helpers = map[string]native{
	"_compare":  func(m *Machine, _ any, args []any) any { return m.compareWatched(args[0], args[1], false) },
	"_order":    func(m *Machine, _ any, args []any) any { return m.compareWatched(args[0], args[1], true) },
	"_filename": func(m *Machine, _ any, _ []any) any { return m.filename() },
	"_meta":     func(m *Machine, _ any, _ []any) any { return m.codec.fromJSON(string(meta(m, null).text)) },
	"_slot":     decodeSlot,
	"_minus":    limitedOperator(gojq.OpSub, difference),
	"_times":    limitedOperator(gojq.OpMul, limitProduct),
	"_over":     limitedOperator(gojq.OpDiv, limitSplit),
	"_search":   passing(limitSearch(false)),
	"_sized":    passing(func(m *Machine, v any, _ []any) any { return m.size(v, 0) }),
	"_written":  passing(func(m *Machine, v any, _ []any) any { return m.limitPath(v) }),
	"_subscript": func(m *Machine, v any, _ []any) any {
		if _, ok := v.([]any); ok {
			abortIf(m.size(v, 0) > subscriptBytesMax, errors.New("the array in .[array] is too large: use indices(array)"))
		}
		return v
	},
	"_copied": func(_ *Machine, v any, _ []any) any {
		if s, ok := v.(string); ok && len(s) > itemBytes {
			return strings.Clone(s)
		}
		return v
	},
}

// passing makes a function that runs a check, and returns its input.
func passing(check native) native {
	return func(m *Machine, v any, args []any) any {
		check(m, v, args)
		return v
	}
}

// ownSize is the bytes of a value without those of its items. Sizes are floats, so that their products do not overflow.
func ownSize(v any) float64 {
	switch v := v.(type) {
	case string:
		return float64(len(v))
	case json.Number:
		return float64(len(v))
	case *big.Int:
		return float64(v.BitLen()) * math.Ln2 / math.Ln10
	case []any:
		return itemBytes * float64(len(v))
	case map[string]any:
		return itemBytes * float64(len(v))
	}
	return 1
}

// eachItem visits the items of an array, or the members of an object in any order.
func eachItem(v any, visit func(name string, item any)) {
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			visit("", item)
		}
	case map[string]any:
		for name, item := range v {
			visit(name, item)
		}
	}
}

// size is the bytes that a value would take if it shared nothing. It aborts on one that is too large or too deep.
func (m *Machine) size(v any, depth int) float64 {
	m.guard.descend(depth)
	total := ownSize(v)
	eachItem(v, func(name string, item any) {
		total += float64(len(name)) + m.size(item, depth+1)
		m.guard.reserve(total)
	})
	return total
}

func limitJoin(m *Machine, v any, args []any) any {
	var total, separator float64
	if len(args) > 0 {
		separator = ownSize(args[0])
	}
	eachItem(v, func(_ string, item any) { total += ownSize(item) + separator })
	return m.guard.reserve(2 * total) // The result is copied as it grows.
}

func limitSplit(m *Machine, v any, args []any) any {
	s, _ := v.(string)
	separator, _ := args[0].(string)
	return m.guard.reserve(3 * itemBytes * float64(strings.Count(s, separator)))
}

func limitTranspose(m *Machine, v any, _ []any) any {
	rows, _ := v.([]any)
	var widest float64
	for _, row := range rows {
		widest = max(widest, ownSize(row))
	}
	return m.guard.reserve(widest * float64(len(rows)))
}

// limitProduct checks l * r.
func limitProduct(m *Machine, l any, args []any) any {
	r := args[0]
	if _, ok := r.(string); ok {
		l, r = r, l
	}
	switch l.(type) {
	case string:
		times, _ := gojq.ToFloat64(r)
		m.guard.reserve(ownSize(l) * times)
	case map[string]any:
		m.size(r, 0)
	case *big.Int, json.Number, int:
		abortIf(gojq.TypeOf(r) == "number" && ownSize(l)+ownSize(r) > digitsMax, errDigits)
	}
	return nil
}

// limitPath checks a path that is written, or one step of it. An array grows up to its index.
func (m *Machine) limitPath(v any) any {
	path, ok := v.([]any)
	if !ok {
		path = []any{v}
	}
	m.guard.descend(len(path))
	var items float64
	for _, step := range path {
		if index, _ := gojq.ToFloat64(step); index > 0 {
			items += index
		}
	}
	return m.guard.reserve(itemBytes * items)
}

func limitDeletion(m *Machine, _ any, args []any) any {
	eachItem(args[0], func(_ string, v any) {
		path, _ := v.([]any)
		m.guard.descend(len(path))
	})
	return m.guard.reserve(m.size(args[0], 0))
}

// limitIndices rehearses a costly search under the guard. If that ends in time, gojq takes about as long again.
func limitIndices(m *Machine, v any, args []any) any {
	const cheap = 1 << 28 // as the product of the sizes
	if ownSize(v)*m.size(args[0], 0) < cheap {
		return nil
	}
	items, _ := v.([]any)
	part, _ := args[0].([]any)
	for i := 0; len(part) > 0 && i+len(part) <= len(items); i++ {
		m.compareDeep(items[i:i+len(part)], part, 0)
	}
	s, _ := v.(string)
	t, _ := args[0].(string)
	for i := strings.Index(s, t); t != "" && i >= 0; i = strings.Index(s, t) {
		m.guard.descend(0)
		s = s[i+1:]
	}
	return nil
}

// limitSearch rehearses a costly search for a regular expression, as limitIndices does. It leaves bad arguments to gojq.
func limitSearch(global bool) native {
	return func(m *Machine, v any, args []any) any {
		if both, _ := args[0].([]any); len(both) > 0 {
			args = both
		}
		s, _ := v.(string)
		text, _ := args[0].(string)
		var flags string
		if len(args) > 1 {
			flags, _ = args[1].(string)
		}
		if classes := posixClassesOf(text); classes != nil {
			m.warnOfClasses(classes, []byte(s))
		}
		all, searched := global || strings.Contains(flags, "g"), int64(len(s))
		if all {
			searched *= searched / 2 // Each match may read all that is left.
		}
		const shortPattern, shortSearch = 256, 1 << 14 // These are cheap without a count such as {9}, so the pattern is not compiled.
		if len(text) < shortPattern && searched < shortSearch && !strings.Contains(text, "{") {
			return nil
		}
		if p := m.pattern(text, flags); p != nil && !p.IsCheap(searched) {
			m.rehearse(p, []byte(s), all)
		}
		return nil
	}
}

func (m *Machine) rehearse(p *pattern.Pattern, text []byte, all bool) {
	for groups := 0; len(text) > 0; {
		at, err := p.Search(m.guard.Context, text)
		abortIf(err != nil, err)
		if at == nil || !all {
			return
		}
		groups += len(at) / 2
		m.guard.descend(0)
		m.guard.reserve(matchBytes * float64(groups))
		text = text[max(at[1], 1):]
	}
}

// pattern compiles a regular expression as gojq does. It returns nil for one with a mistake.
func (m *Machine) pattern(text, flags string) *pattern.Pattern {
	key := [2]string{text, flags}
	if p, ok := m.patterns[key]; ok {
		return p
	}
	abortIf(len(text) > filterBytesMax, pattern.ErrLarge)
	if strings.Contains(flags, "i") {
		text = "(?i)" + text
	}
	if strings.Contains(flags, "m") {
		text = "(?s)" + text
	}
	p, err := pattern.Compile(text)
	abortIf(errors.Is(err, pattern.ErrLarge), err)
	if m.patterns == nil || len(m.patterns) == patternsMax {
		m.patterns = make(map[[2]string]*pattern.Pattern)
	}
	m.patterns[key] = p
	return p
}
