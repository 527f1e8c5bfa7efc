package jq

// A Machine runs a jq filter as compiled Go closures, and falls back on the gojq interpreter for what those cannot do.
// "The Run" is the current call of Machine.Run, which applies the filter to one input. The Machine's guard enforces
// limits on memory, nesting and time, and aborts the Run with a panic if one is exceeded.
//
// gojq cannot be interrupted inside a builtin. This file has the checks that run before each builtin that recurses into
// its input, or whose cost can exceed the size of that input. A check either estimates the memory that the call needs,
// or performs the work itself.
//
// Watching the heap is not enough: gojq's values share their parts, so a small heap can hold a value whose text
// would take terabytes.

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strings"

	"github.com/itchyny/gojq"

	"weir/internal/expr/pattern"
)

const (
	// maxNumberDigits is the length of the longest number that is passed to gojq. Parsing is quadratic in the length,
	// and takes about 20 ms at this limit.
	maxNumberDigits = 100_000
	// bytesPerItem is the memory of one array item, and bytesPerMatchGroup roughly that of one group of a regex match.
	bytesPerItem, bytesPerMatchGroup = 16, 200
	// maxEscapeExpansion is the most bytes that a jq format such as @html produces for one input byte, as in &quot;.
	maxEscapeExpansion = 6
	// maxSubscriptBytes limits the size of an array that is used as an index. In jq, .[array] searches the input for that
	// array, and gojq compares it with every position of the input.
	maxSubscriptBytes = 4 << 10
	// maxBesselOrder limits the order of the Bessel functions jn and yn, whose time is linear in it.
	maxBesselOrder = 1_000_000
	// maxCachedPatterns limits the size of Machine.patternCache.
	maxCachedPatterns = 32
)

var errTooManyDigits = fmt.Errorf("a number has more than %d digits", maxNumberDigits)

// A gojqFunc is a Go function that gojq calls with an input v and arguments. All are in decoded form, that is, Go values
// such as []any and map[string]any instead of JSON text.
type gojqFunc func(m *Machine, v any, args []any) any

// builtinLimits lists the check that runs before each costly builtin. A check does one of three things:
//
//   - It aborts the Run.
//   - It returns nil, and gojq's own builtin handles the call.
//   - It computes the result itself, and returns it wrapped in a slice.
//
// checkAllocation and abortIf return nil unless they abort, so a check can end by returning their result. Builtins whose
// names start with an underscore are internal to gojq: _tocsv implements @csv, and _sort_by implements sort_by.
var builtinLimits = []struct {
	builtins string // space-separated, each as name/arity
	check    gojqFunc
}{
	{"flatten/0 flatten/1", func(m *Machine, v any, _ []any) any { return m.guard.checkAllocation(m.deepSize(v, 0)) }},
	{"bsearch/1", func(m *Machine, _ any, args []any) any { return m.guard.checkAllocation(m.deepSize(args[0], 0)) }},
	{"format/1 _tocsv/0 _totsv/0 _tosh/0 _tohtml/0 _touri/0 _tourid/0 _tobase64d/0", func(m *Machine, v any, _ []any) any {
		return m.guard.checkAllocation(maxEscapeExpansion * m.deepSize(v, 0))
	}},
	{"explode/0 fromjson/0", func(m *Machine, v any, _ []any) any { return m.guard.checkAllocation(bytesPerItem * shallowSize(v)) }},
	{"add/0 join/1", checkJoinCost},
	{"split/1", checkSplitCost},
	{"transpose/0", checkTransposeCost},
	{"tonumber/0", func(_ *Machine, v any, _ []any) any {
		s, _ := v.(string)
		return abortIf(len(s) > maxNumberDigits && isInteger([]byte(s[1:maxNumberDigits])), errTooManyDigits)
	}},
	{"jn/2 yn/2", func(_ *Machine, _ any, args []any) any {
		n, _ := gojq.ToFloat64(args[0])
		return abortIf(math.Abs(n) > maxBesselOrder, fmt.Errorf("jn and yn take an order of %d at most", maxBesselOrder))
	}},
	{"setpath/2", func(m *Machine, _ any, args []any) any { return m.checkPathCost(args[0]) }},
	{"delpaths/1", checkDelpathsCost},
	// These builtins find only the first match, unless their flags include "g". Those of the next entry find all matches.
	{"test/1 test/2 match/1 match/2 capture/1 capture/2", regexCostCheck(false)},
	{"scan/1 scan/2 splits/1 splits/2 split/2", regexCostCheck(true)},
	{"indices/1 index/1 rindex/1", checkIndicesCost},
	// The remaining entries replace the builtin: to accept more time formats, or to make comparisons interruptible.
	{"fromdate/0 fromdateiso8601/0", gojqFromDate},
	{"strptime/1", gojqStrptime},
	{"gmtime/0", gojqGmtime},
	{"mktime/0", gojqMktime},
	{"strftime/1", gojqStrftime},
	{"contains/1", gojqContains},
	{"min/0 _min_by/1", gojqByKeyBuiltin(gojqMinOrMax(true))},
	{"max/0 _max_by/1", gojqByKeyBuiltin(gojqMinOrMax(false))},
	{"sort/0 _sort_by/1", gojqByKeyBuiltin(gojqSort)},
	{"_group_by/1", gojqByKeyBuiltin(gojqGroup)},
	{"unique/0 _unique_by/1", gojqByKeyBuiltin(gojqUnique)},
}

// internalFuncs are functions that weir inserts into a filter before gojq runs it. Most replace an operator, or add a
// check before an operation. A trailing comment shows the jq syntax that a function implements.
var internalFuncs = map[string]gojqFunc{
	"_compare":  func(m *Machine, _ any, args []any) any { return m.compareAndWarn(args[0], args[1], false) },             // == and !=
	"_order":    func(m *Machine, _ any, args []any) any { return m.compareAndWarn(args[0], args[1], true) },              // <, <=, > and >=
	"_filename": func(m *Machine, _ any, _ []any) any { return m.gojqInputFilename() },                                    // input_filename
	"_meta":     func(m *Machine, _ any, _ []any) any { return m.codec.fromJSON(string(metaBuiltin(m, nullValue).text)) }, // $meta
	// _slot gives gojq access to the variables of the compiled code that called it, which are held in numbered registers.
	"_slot": decodeRegister,
	// checkedOperator computes ordinary numbers itself, and passes other operands to its second argument, which is a check.
	"_minus":  checkedOperator(gojq.OpSub, gojqSubtractArrays),                                       // -
	"_times":  checkedOperator(gojq.OpMul, checkMultiplyCost),                                        // *
	"_over":   checkedOperator(gojq.OpDiv, checkSplitCost),                                           // /
	"_search": checkAndPassThrough(regexCostCheck(false)),                                            // precedes a regex search
	"_sized":  checkAndPassThrough(func(m *Machine, v any, _ []any) any { return m.deepSize(v, 0) }), // limits the size of its input
	// These apply the rules for cells, and pass on their input.
	"_condition": gojqCheckCondition, "_operands": gojqCheckOperands, "_summands": gojqCheckSummands,
	// _classes converts the pattern that a regex builtin gets.
	"_classes": func(m *Machine, v any, _ []any) any { return m.withUnicodeClasses(v) },
	// _written checks a path that is about to be assigned.
	"_written": checkAndPassThrough(func(m *Machine, v any, _ []any) any { return m.checkPathCost(v) }),
	// _subscript checks the index in .[index].
	"_subscript": func(m *Machine, v any, _ []any) any {
		if _, ok := v.([]any); ok {
			abortIf(m.deepSize(v, 0) > maxSubscriptBytes, errors.New("the array in .[array] is too large: use indices(array)"))
		}
		return v
	},
	// _copied copies each replacement string of jq's sub and gsub. gojq would otherwise share one string among all matches,
	// and allocate the full result only when it joins them. With the copies, the heap grows gradually, and the guard can abort
	// the Run in time.
	"_copied": func(_ *Machine, v any, _ []any) any {
		if s, ok := v.(string); ok && len(s) > bytesPerItem {
			return strings.Clone(s)
		}
		return v
	},
}

// checkAndPassThrough returns a function that runs check and then outputs its input unchanged.
func checkAndPassThrough(check gojqFunc) gojqFunc {
	return func(m *Machine, v any, args []any) any {
		check(m, v, args)
		return v
	}
}

// shallowSize estimates the bytes of a value, excluding nested values. Sizes are floats so that their products
// cannot overflow.
func shallowSize(v any) float64 {
	switch v := v.(type) {
	case string:
		return float64(len(v))
	case json.Number:
		return float64(len(v))
	case *big.Int:
		return float64(v.BitLen()) * math.Ln2 / math.Ln10
	case []any:
		return bytesPerItem * float64(len(v))
	case map[string]any:
		return bytesPerItem * float64(len(v))
	}
	return 1
}

// forEachDecoded visits the items of an array, with an empty name, or the members of an object in any order.
func forEachDecoded(v any, visit func(name string, item any)) {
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

// deepSize estimates the bytes that v would take if it shared no parts. It aborts the Run if v is too large or is
// nested too deeply.
func (m *Machine) deepSize(v any, depth int) float64 {
	m.guard.countStepOrAbort(depth)
	total := shallowSize(v)
	forEachDecoded(v, func(name string, item any) {
		total += float64(len(name)) + m.deepSize(item, depth+1)
		m.guard.checkAllocation(total)
	})
	return total
}

// checkJoinCost checks add and join.
func checkJoinCost(m *Machine, v any, args []any) any {
	var total, separator float64
	if len(args) > 0 {
		separator = shallowSize(args[0])
	}
	forEachDecoded(v, func(_ string, item any) { total += shallowSize(item) + separator })
	return m.guard.checkAllocation(2 * total) // The result is copied as it grows, hence the factor.
}

// checkSplitCost checks split and the division of strings. It estimates the memory for each piece of the result at that
// of three array items.
func checkSplitCost(m *Machine, v any, args []any) any {
	s, _ := v.(string)
	separator, _ := args[0].(string)
	return m.guard.checkAllocation(3 * bytesPerItem * float64(strings.Count(s, separator)))
}

func checkTransposeCost(m *Machine, v any, _ []any) any {
	rows, _ := v.([]any)
	var widest float64
	for _, row := range rows {
		widest = max(widest, shallowSize(row))
	}
	return m.guard.checkAllocation(widest * float64(len(rows)))
}

// checkMultiplyCost checks l * r, which can repeat a string, merge objects recursively, or double the digits of a
// number.
func checkMultiplyCost(m *Machine, l any, args []any) any {
	r := args[0]
	if _, ok := r.(string); ok {
		l, r = r, l
	}
	switch text := l.(type) {
	case string:
		m.checkRepeated(text)
		times, _ := gojq.ToFloat64(r)
		m.guard.checkAllocation(shallowSize(l) * times)
	case map[string]any:
		m.deepSize(r, 0) // aborts the Run if r is too large or too deep to merge
	case *big.Int, json.Number, int:
		abortIf(gojq.TypeOf(r) == "number" && shallowSize(l)+shallowSize(r) > maxNumberDigits, errTooManyDigits)
	}
	return nil
}

// checkPathCost checks a path that is about to be assigned, or a single step of one. Assigning to an index extends the
// array up to that index.
func (m *Machine) checkPathCost(v any) any {
	path, ok := v.([]any)
	if !ok {
		path = []any{v}
	}
	m.guard.countStepOrAbort(len(path))
	var items float64
	for _, step := range path {
		if index, _ := gojq.ToFloat64(step); index > 0 {
			items += index
		}
	}
	return m.guard.checkAllocation(bytesPerItem * items)
}

func checkDelpathsCost(m *Machine, _ any, args []any) any {
	forEachDecoded(args[0], func(_ string, v any) {
		path, _ := v.([]any)
		m.guard.countStepOrAbort(len(path))
	})
	return m.guard.checkAllocation(m.deepSize(args[0], 0))
}

// checkIndicesCost checks indices, index and rindex, which search an array or a string. If the search may be costly,
// the check first performs it itself, in a way that can be interrupted, and discards the result. If this dry run
// finishes in time, gojq may proceed, because its own search will take about the same time.
func checkIndicesCost(m *Machine, v any, args []any) any {
	const maxCheapCost = 1 << 28 // the product of the two sizes
	if shallowSize(v)*m.deepSize(args[0], 0) < maxCheapCost {
		return nil
	}
	items, _ := v.([]any)
	subarray, _ := args[0].([]any)
	for i := 0; len(subarray) > 0 && i+len(subarray) <= len(items); i++ {
		m.compareDecoded(items[i:i+len(subarray)], subarray, 0)
	}
	s, _ := v.(string)
	substring, _ := args[0].(string)
	for i := strings.Index(s, substring); substring != "" && i >= 0; i = strings.Index(s, substring) {
		m.guard.countStepOrAbort(0)
		s = s[i+1:]
	}
	return nil
}

// regexCostCheck returns the check for a regex builtin. Like checkIndicesCost, the check performs a dry run of a
// costly search. It ignores invalid arguments, which gojq reports. global is set for builtins that always find all
// matches.
func regexCostCheck(global bool) gojqFunc {
	return func(m *Machine, v any, args []any) any {
		if patternAndFlags, _ := args[0].([]any); len(patternAndFlags) > 0 {
			args = patternAndFlags
		}
		s, _ := v.(string)
		expr, _ := args[0].(string)
		var flags string
		if len(args) > 1 {
			flags, _ = args[1].(string)
		}
		if strings.Contains(expr, `\b`) || strings.Contains(expr, `\B`) {
			if p := m.cachedPattern(expr, flags); p != nil {
				err := p.CheckWordBoundaries([]byte(s))
				abortIf(err != nil, err)
			}
		}
		findAll, worstCaseBytes := global || strings.Contains(flags, "g"), int64(len(s))
		if findAll {
			worstCaseBytes *= worstCaseBytes / 2 // The search for each match may read all the remaining text.
		}
		// A short search for a short pattern is cheap unless the pattern has a repeat count such as {9}, so there is no
		// need to compile it.
		const shortPattern, shortSearch = 256, 1 << 14
		if len(expr) < shortPattern && worstCaseBytes < shortSearch && !strings.Contains(expr, "{") {
			return nil
		}
		// A search whose worst case takes at most about a tenth of a second is cheap, and needs no dry run.
		if p := m.cachedPattern(expr, flags); p != nil && !p.IsCheap(worstCaseBytes) {
			m.dryRunSearch(p, []byte(s), findAll)
		}
		return nil
	}
}

// dryRunSearch performs a search and discards the result. It aborts the Run if the context ends, or if the matches
// would take too much memory.
func (m *Machine) dryRunSearch(p *pattern.Pattern, text []byte, findAll bool) {
	for groups := 0; len(text) > 0; {
		match, err := p.Search(m.guard.Context, text)
		abortIf(err != nil, err)
		if match == nil || !findAll {
			return
		}
		groups += len(match) / 2
		m.guard.countStepOrAbort(0)
		m.guard.checkAllocation(bytesPerMatchGroup * float64(groups))
		text = text[max(match[1], 1):]
	}
}

// cachedPattern compiles a regular expression as gojq does, and caches it. It returns nil for an invalid pattern,
// and aborts the Run for one that is too large.
func (m *Machine) cachedPattern(expr, flags string) *pattern.Pattern {
	key := [2]string{expr, flags}
	if p, ok := m.patternCache[key]; ok {
		return p
	}
	abortIf(len(expr) > maxFilterBytes, pattern.ErrLarge)
	if strings.Contains(flags, "i") {
		expr = "(?i)" + expr
	}
	if strings.Contains(flags, "m") { // gojq's flag "m" lets a dot match a newline, which is (?s) in Go.
		expr = "(?s)" + expr
	}
	p, err := pattern.Compile(expr)
	abortIf(errors.Is(err, pattern.ErrLarge), err)
	if m.patternCache == nil || len(m.patternCache) == maxCachedPatterns {
		m.patternCache = make(map[[2]string]*pattern.Pattern)
	}
	m.patternCache[key] = p
	return p
}

// withUnicodeClasses applies pattern.WithUnicodeClasses to a pattern, or to the array of a pattern and its flags.
func (m *Machine) withUnicodeClasses(v any) any {
	switch v := v.(type) {
	case []any:
		if len(v) > 0 {
			return append([]any{m.withUnicodeClasses(v[0])}, v[1:]...)
		}
	case string:
		if !strings.ContainsAny(v, `\[`) {
			return v
		}
		if p := m.cachedPattern(v, ""); p != nil {
			return p.String()
		}
	}
	return v
}
