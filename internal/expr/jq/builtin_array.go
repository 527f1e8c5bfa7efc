package jq

// This file implements the jq builtins that sort, search and reshape arrays. They work directly on JSON text, and
// build their results in the scratch buffer of the Machine, which holds the state of one run of a filter. They handle
// only the common cases: for anything else they call Machine.fallBack, and the gojq interpreter reruns the filter.
// That includes all errors, which only gojq reports. Machine.canContinue returns false once the filter must stop or fall
// back.
//
// Loops read the items of an array with Value.nextElement. It takes a byte offset, starting with 1 for the byte after the
// bracket, and returns an item and the offset that follows it. After the last item it returns the zero Value. That Value
// has no text and stands for "no value", so the code calls it absent.

import (
	"bytes"
	"cmp"
	"slices"
)

// A sortItem is an item of an array, together with the key by which it is compared.
type sortItem struct{ key, item Value }

// A byKeyFunc computes the result of a builtin such as sort_by from the items of an array. It may reorder items.
type byKeyFunc func(m *Machine, items []sortItem) Value

// byKeyBuiltins is indexed by name and arity. Without an argument, each item is its own key.
var byKeyBuiltins = map[string]byKeyFunc{
	"sort/0": sortByKey, "sort_by/1": sortByKey,
	"unique/0": uniqueByKey, "unique_by/1": uniqueByKey,
	"group_by/1": groupByKey,
	"min_by/1":   minOrMaxByKey(true), "max_by/1": minOrMaxByKey(false),
	"reverse/0": func(m *Machine, items []sortItem) Value {
		slices.Reverse(items)
		return m.arrayOfItems(items)
	},
}

// byKeyExpr returns an expression that computes the key of each item of its input, and then calls f. If key
// has no output for an item, the item gets the absent (zero) Value as its key, which sorts first.
func byKeyExpr(key *expr, f byKeyFunc) *expr {
	// key.evalOne is set only if key has at most one output. Otherwise the sort key is the array of all its outputs.
	if key.evalOne == nil {
		key = collectOutputs(key, newArray)
	}
	return &expr{evalOne: func(m *Machine, in Value) (out Value) {
		if in.Kind() != Array {
			return m.fallBack()
		}
		base := len(m.sortItems)
		for item, i := in.nextElement(1); !item.isAbsent() && m.canContinue(); item, i = in.nextElement(i) {
			k := key.evalOne(m, item)
			m.sortItems = append(m.sortItems, sortItem{k, item})
			// Fall back if the array is too large. maxStackValues limits the Values held at a time, and each item holds two.
			m.needsFallback = m.needsFallback || len(m.sortItems) > maxStackValues/2
		}
		if m.canContinue() {
			out = f(m, m.sortItems[base:])
		}
		m.sortItems = m.sortItems[:base]
		return out
	}}
}

func (m *Machine) arrayOfItems(items []sortItem) Value {
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for i := range items {
		m.writeValue(items[i].item)
		m.scratch = append(m.scratch, ',')
	}
	m.scratch = closeContainer(m.scratch, ']')
	// finishValue wraps the text written since start in a Value. An item may look like an integer although gojq would hold it
	// as a float64, and so round it above 2^53. flagMaybeFloat tells later arithmetic to allow for that.
	return m.finishValue(start, flagMaybeFloat)
}

// compareSortKeys orders two sort keys. Through compareForOrder, it logs a warning about strings that look like numbers,
// since "95" sorts after "1200".
func (m *Machine) compareSortKeys(l, r Value) int {
	switch {
	case l.isAbsent() || r.isAbsent() || !m.canContinue():
		return m.compareWithoutWarning(l, r)
	case l.Kind() == Array && r.Kind() == Array:
		return m.compareArrays(l, r, (*Machine).compareForOrder)
	}
	return m.compareForOrder(l, r)
}

// compareWithoutWarning orders two values as jq does, without the warning about strings that look like numbers. It
// returns 0 once the filter must stop or fall back. The absent Value sorts first.
func (m *Machine) compareWithoutWarning(l, r Value) int {
	switch {
	case !m.canContinue():
		return 0
	case l.isAbsent() || r.isAbsent():
		return cmp.Compare(len(l.text), len(r.text)) // Only the absent Value has no text, so it is the smaller one.
	case l.Kind() != r.Kind():
		return cmp.Compare(l.Kind(), r.Kind())
	}
	return m.compare(l, r)
}

// compareArrays orders two arrays lexicographically.
func (m *Machine) compareArrays(l, r Value, compare func(m *Machine, l, r Value) int) int {
	var a, b Value
	for i, j := 1, 1; ; {
		a, i = l.nextElement(i)
		b, j = r.nextElement(j)
		// Count the items against the limit on the bytes that one run of a filter may scan. Past that limit, gojq takes over.
		m.chargeScanBudget(a)
		m.chargeScanBudget(b)
		if a.isAbsent() || b.isAbsent() {
			return cmp.Compare(len(a.text), len(b.text)) // The array that ends first is the smaller one.
		}
		if order := compare(m, a, b); order != 0 {
			return order
		}
	}
}

// compareObjects orders two objects: first by their sorted names, and then by their values.
func (m *Machine) compareObjects(l, r Value, compare func(m *Machine, l, r Value) int) int {
	m.chargeScanBudget(l)
	m.chargeScanBudget(r)
	// Split both objects onto the stack m.members. pushMembers returns the index of the first member that it adds.
	base := m.pushMembers(l)
	middle := m.pushMembers(r)
	left, right := m.members[base:middle], m.members[middle:]
	byName := func(a, b member) int { return m.compareWithoutWarning(a.name, b.name) }
	slices.SortFunc(left, byName)
	slices.SortFunc(right, byName)
	order := slices.CompareFunc(left, right, byName)
	for i := 0; order == 0 && i < len(left); i++ {
		order = compare(m, left[i].value, right[i].value)
	}
	m.members = m.members[:base]
	return order
}

func sortByKey(m *Machine, items []sortItem) Value {
	slices.SortStableFunc(items, func(l, r sortItem) int { return m.compareSortKeys(l.key, r.key) })
	return m.arrayOfItems(items)
}

func groupByKey(m *Machine, items []sortItem) Value {
	return m.mapGroups(items, (*Machine).arrayOfItems)
}

func uniqueByKey(m *Machine, items []sortItem) Value {
	return m.mapGroups(items, func(_ *Machine, group []sortItem) Value { return group[0].item })
}

// mapGroups sorts items, applies f to each group with equal keys, and returns an array of the results.
func (m *Machine) mapGroups(items []sortItem, f byKeyFunc) Value {
	compare := (*Machine).compareWithoutWarning
	if m.program.checksCells {
		compare = (*Machine).compareSortKeys
	}
	slices.SortStableFunc(items, func(l, r sortItem) int { return compare(m, l.key, r.key) })
	numGroups := 0
	for rest := items; len(rest) > 0; numGroups++ {
		n := 1
		for n < len(rest) && m.compareWithoutWarning(rest[0].key, rest[n].key) == 0 {
			n++
		}
		items[numGroups].item = f(m, rest[:n])
		rest = rest[n:]
	}
	return m.arrayOfItems(items[:numGroups])
}

// minOrMaxByKey returns min_by or max_by. Among equal keys, min_by picks the first item and max_by the last.
func minOrMaxByKey(wantMin bool) byKeyFunc {
	return func(m *Machine, items []sortItem) Value {
		best := sortItem{item: nullValue}
		for i, next := range items {
			m.checkRankedValue(next.key)
			if i == 0 || m.compareSortKeys(best.key, next.key) > 0 == wantMin {
				best = next
			}
		}
		return best.item
	}
}

func flatten(m *Machine, v, depth Value) Value {
	levels, ok := parseCount(depth)
	if !ok || v.Kind() != Array {
		return m.fallBack()
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	m.writeFlattened(v, levels)
	m.scratch = closeContainer(m.scratch, ']')
	return m.finishValue(start, flagMaybeFloat)
}

func (m *Machine) writeFlattened(v Value, levels int) {
	m.chargeScanBudget(v)
	for item, i := v.nextElement(1); !item.isAbsent() && m.canContinue(); item, i = v.nextElement(i) {
		if item.Kind() == Array && levels > 0 {
			m.writeFlattened(item, levels-1)
		} else {
			m.writeValue(item)
			m.scratch = append(m.scratch, ',')
		}
	}
}

// parseCount parses a non-negative integer of at most nine digits.
func parseCount(v Value) (int, bool) {
	if len(v.text) > 9 || !allDigits(v.text) {
		return 0, false
	}
	return int(parseNumber(v.text).i), true
}

// equalWithoutWarning implements l == r without warning about strings that look like numbers.
func (m *Machine) equalWithoutWarning(l, r Value) bool { return l.Kind() == r.Kind() && m.equal(l, r) }

// indexBuiltin returns index, rindex or indices. fromMatches computes the result from the indexes of all matches in
// an array. forStrings handles string inputs, and may be nil.
func indexBuiltin(forStrings binaryFunc, fromMatches func(m *Machine, positions []Value) Value) binaryFunc {
	return func(m *Machine, v, wanted Value) Value {
		switch {
		case v.Kind() == Null:
			return nullValue
		case v.Kind() == String && forStrings != nil:
			return forStrings(m, v, wanted)
		case v.Kind() != Array:
			return m.fallBack()
		}
		m.chargeScanBudget(v)
		base := len(m.stack)
		var itemIndex int64
		for item, i := v.nextElement(1); !item.isAbsent() && m.canContinue(); item, i = v.nextElement(i) {
			// If wanted is an array, search for its items as a subsequence that starts at this item.
			if wanted.Kind() == Array && m.hasItemsAt(v, i-len(item.text), wanted) || wanted.Kind() != Array && m.equalWithoutWarning(item, wanted) {
				m.push(m.newInteger(itemIndex, 0)) // The Value needs no flags.
			}
			itemIndex++
		}
		found := orNull(fromMatches(m, m.stack[base:]))
		m.stack = m.stack[:base]
		return found
	}
}

// hasItemsAt reports whether subsequence is non-empty and occurs in array at byte offset i.
func (m *Machine) hasItemsAt(array Value, i int, subsequence Value) bool {
	var item Value
	for wanted, j := subsequence.nextElement(1); !wanted.isAbsent(); wanted, j = subsequence.nextElement(j) {
		m.chargeScanBudget(wanted)
		if item, i = array.nextElement(i); m.compareWithoutWarning(item, wanted) != 0 {
			return false
		}
	}
	return !subsequence.isEmpty()
}

// subtractArrays implements l - r for two arrays.
func subtractArrays(m *Machine, l, r Value) Value {
	base := len(m.stack)
	pushElements(m, r)
	top := len(m.stack)
	for item, i := l.nextElement(1); !item.isAbsent() && m.canContinue(); item, i = l.nextElement(i) {
		if !slices.ContainsFunc(m.stack[base:top], func(other Value) bool { return m.compareWithoutWarning(item, other) == 0 }) {
			m.push(item)
		}
	}
	rest := newArray(m, m.stack[top:])
	m.stack = m.stack[:base]
	return rest
}

// containsBuiltin implements contains. If its two operands differ in type, it falls back so that gojq reports the error.
// Nested values that differ in type simply do not match.
func containsBuiltin(m *Machine, container, part Value) Value {
	if container.Kind() != part.Kind() {
		return m.fallBack()
	}
	return boolValue(m.containsValue(container, part))
}

// containsValue is the recursive part of contains.
func (m *Machine) containsValue(container, part Value) bool {
	if container.Kind() != part.Kind() {
		return false
	}
	allFound := true
	switch part.Kind() {
	case String:
		return bytes.Contains(m.stringContent(container), m.stringContent(part))
	case Array:
		m.chargeScanBudget(part)
		for wanted, j := part.nextElement(1); allFound && !wanted.isAbsent(); wanted, j = part.nextElement(j) {
			m.chargeScanBudget(container)
			allFound = false
			for item, i := container.nextElement(1); !allFound && !item.isAbsent() && m.canContinue(); item, i = container.nextElement(i) {
				allFound = m.containsValue(item, wanted)
			}
		}
	case Object:
		m.chargeScanBudget(part)
		base := m.pushMembers(part)
		for i := base; allFound && i < len(m.members) && m.canContinue(); i++ {
			value := m.lookupMember(container, m.stringContent(m.members[i].name))
			allFound = !value.isAbsent() && m.containsValue(value, m.members[i].value)
		}
		m.members = m.members[:base]
	default:
		return m.equal(container, part)
	}
	return allFound
}
