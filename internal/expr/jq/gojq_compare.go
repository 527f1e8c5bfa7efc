package jq

// This file reimplements the jq builtins that compare or sort values, for filters that run in the gojq interpreter.
// gojq's own versions cannot be interrupted and can run for a very long time. These versions count their work in
// Machine.guard, which aborts them when the context ends or a resource limit is exceeded. A Machine holds the state of a
// running filter.
//
// "Decoded" in a name means that the function works on gojq's Go values, such as []any and map[string]any, and not on
// JSON text. A function that replaces a builtin returns nil to let gojq's own builtin handle the call. Otherwise it wraps
// its result in a slice, which distinguishes that nil from a result of null.

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// compareDecoded is an interruptible gojq.Compare. depth is the current nesting depth.
func (m *Machine) compareDecoded(l, r any, depth int) int {
	return m.compareNested(l, r, depth, gojq.Compare)
}

// compareNested compares arrays and objects as jq does, and leaves all other pairs of values to compareScalars.
func (m *Machine) compareNested(l, r any, depth int, compareScalars func(l, r any) int) int {
	m.guard.countStepOrAbort(depth)
	switch l := l.(type) {
	case []any:
		if r, ok := r.([]any); ok {
			return slices.CompareFunc(l, r, func(l, r any) int { return m.compareNested(l, r, depth+1, compareScalars) })
		}
	case map[string]any:
		if r, ok := r.(map[string]any); ok {
			names := slices.Sorted(maps.Keys(l))
			order := slices.Compare(names, slices.Sorted(maps.Keys(r)))
			for i := 0; order == 0 && i < len(names); i++ {
				order = m.compareNested(l[names[i]], r[names[i]], depth+1, compareScalars)
			}
			return order
		}
	}
	return compareScalars(l, r)
}

// compareAndWarn is like compareDecoded, but may also log a warning about a string that looks like a number. The user
// probably expects such a string to compare as a number, but jq sorts "95" after "1200" and after every number.
// needsOrder is set if the caller uses the order, and not just equality.
func (m *Machine) compareAndWarn(l, r any, needsOrder bool) int {
	s, leftIsString := l.(string)
	t, rightIsString := r.(string)
	if needsOrder && (gojq.TypeOf(l) == "number") != (gojq.TypeOf(r) == "number") {
		m.orderedMixedTypes = true // A number was ordered against another type; Machine.OrderedMixedTypes reports this.
	}
	switch kind := gojq.TypeOf(l); {
	case leftIsString && rightIsString:
		if needsOrder {
			checkOrdered(m, s, t)
		}
	case needsOrder && m.program.checksCells && kind == gojq.TypeOf(r) && (kind == "array" || kind == "object"):
		return m.compareNested(l, r, 0, func(l, r any) int { return m.compareAndWarn(l, r, true) })
	case leftIsString && gojq.TypeOf(r) == "boolean", rightIsString && kind == "boolean":
		m.checkComparedWithBoolean(cmp.Or(s, t))
	case leftIsString && gojq.TypeOf(r) == "number", rightIsString && kind == "number":
		if needsOrder {
			m.rejectAsNumber(actionOrdered, cmp.Or(s, t))
		}
		warnIfNumeric(m, cmp.Or(s, t))
	}
	return m.compareDecoded(l, r, 0)
}

// compareDecodedKeys orders two sort keys. A key is either the item itself or, for sort_by(f) and similar builtins,
// the array of f's outputs for the item.
func (m *Machine) compareDecodedKeys(l, r any) int {
	left, _ := l.([]any)
	right, _ := r.([]any)
	if len(left) == 0 || len(right) == 0 {
		return m.compareAndWarn(l, r, true)
	}
	return slices.CompareFunc(left, right, func(l, r any) int { return m.compareAndWarn(l, r, true) })
}

// gojqSubtractArrays returns v - args[0] for two arrays, and nil for other types. It replaces an operator rather
// than a builtin, so the result is not wrapped.
func gojqSubtractArrays(m *Machine, v any, args []any) any {
	l, leftIsArray := v.([]any)
	r, rightIsArray := args[0].([]any)
	if !leftIsArray || !rightIsArray {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(l), func(item any) bool {
		return slices.ContainsFunc(r, func(other any) bool { return m.compareDecoded(item, other, 0) == 0 })
	})
}

// gojqContains replaces the builtin contains.
func gojqContains(m *Machine, v any, args []any) any {
	if kind := gojq.TypeOf(v); kind == "boolean" || kind != gojq.TypeOf(args[0]) {
		return nil
	}
	return []any{m.containsDecoded(v, args[0], 0)}
}

func (m *Machine) containsDecoded(container, part any, depth int) bool {
	m.guard.countStepOrAbort(depth)
	switch part := part.(type) {
	case string:
		s, ok := container.(string)
		return ok && strings.Contains(s, part)
	case []any:
		items, ok := container.([]any)
		for _, wanted := range part {
			ok = ok && slices.ContainsFunc(items, func(item any) bool { return m.containsDecoded(item, wanted, depth+1) })
		}
		return ok
	case map[string]any:
		object, ok := container.(map[string]any)
		for name, wanted := range part {
			value, has := object[name]
			ok = ok && has && m.containsDecoded(value, wanted, depth+1)
		}
		return ok
	}
	return gojq.Compare(container, part) == 0
}

// A decodedSortItem is an item of an array, together with the key by which it is compared.
type decodedSortItem struct{ key, item any }

// gojqByKeyBuiltin adapts f to replace a builtin such as sort, or _sort_by, which is gojq's implementation of sort_by.
// The builtin's argument, if it has one, is an array with the key of each item. Otherwise each item is its own key.
func gojqByKeyBuiltin(f func(*Machine, []decodedSortItem) any) gojqFunc {
	return func(m *Machine, v any, args []any) any {
		items, _ := v.([]any)
		keys := items
		if len(args) > 0 {
			keys, _ = args[0].([]any)
		}
		if len(items) == 0 || len(keys) != len(items) {
			return nil
		}
		pairs := make([]decodedSortItem, len(items))
		for i := range pairs {
			pairs[i] = decodedSortItem{keys[i], items[i]}
		}
		return []any{f(m, pairs)}
	}
}

// gojqMinOrMax returns the implementation of the builtin min, or of max. Among equal keys, min picks the first item and
// max the last.
func gojqMinOrMax(wantMin bool) func(*Machine, []decodedSortItem) any {
	return func(m *Machine, items []decodedSortItem) any {
		for _, next := range items {
			key := next.key
			if keys, _ := key.([]any); len(keys) == 1 { // from min_by or max_by
				key = keys[0]
			}
			if text, isString := key.(string); isString {
				checkRanked(m, text)
			}
		}
		best := items[0]
		for _, next := range items[1:] {
			if m.compareDecodedKeys(best.key, next.key) > 0 == wantMin {
				best = next
			}
		}
		return best.item
	}
}

func gojqSort(m *Machine, items []decodedSortItem) any {
	slices.SortStableFunc(items, func(l, r decodedSortItem) int { return m.compareDecodedKeys(l.key, r.key) })
	return stripKeys(items)
}

func gojqGroup(m *Machine, items []decodedSortItem) any {
	return m.mapDecodedGroups(items, func(group []decodedSortItem) any { return stripKeys(group) })
}

func gojqUnique(m *Machine, items []decodedSortItem) any {
	return m.mapDecodedGroups(items, func(group []decodedSortItem) any { return group[0].item })
}

// mapDecodedGroups sorts items, and returns the result of f for each group with equal keys.
func (m *Machine) mapDecodedGroups(items []decodedSortItem, f func([]decodedSortItem) any) (results []any) {
	slices.SortStableFunc(items, func(l, r decodedSortItem) int {
		if m.program.checksCells {
			return m.compareAndWarn(l.key, r.key, true)
		}
		return m.compareDecoded(l.key, r.key, 0)
	})
	for len(items) > 0 {
		n := 1
		for n < len(items) && m.compareDecoded(items[0].key, items[n].key, 0) == 0 {
			n++
		}
		results = append(results, f(items[:n]))
		items = items[n:]
	}
	return results
}

func stripKeys(pairs []decodedSortItem) []any {
	items := make([]any, len(pairs))
	for i := range pairs {
		items[i] = pairs[i].item
	}
	return items
}
