package jq

// The builtins that compare gojq's values, written so that the guard can end them.

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// compareDeep is gojq.Compare under the guard.
func (m *Machine) compareDeep(l, r any, depth int) int {
	m.guard.descend(depth)
	switch l := l.(type) {
	case []any:
		if r, ok := r.([]any); ok {
			return slices.CompareFunc(l, r, func(l, r any) int { return m.compareDeep(l, r, depth+1) })
		}
	case map[string]any:
		if r, ok := r.(map[string]any); ok {
			names := slices.Sorted(maps.Keys(l))
			order := slices.Compare(names, slices.Sorted(maps.Keys(r)))
			for i := 0; order == 0 && i < len(names); i++ {
				order = m.compareDeep(l[names[i]], r[names[i]], depth+1)
			}
			return order
		}
	}
	return gojq.Compare(l, r)
}

// compareWatched also warns of text that looks like a number. ordered says that more than equality counts.
func (m *Machine) compareWatched(l, r any, ordered bool) int {
	s, leftText := l.(string)
	t, rightText := r.(string)
	if ordered && (gojq.TypeOf(l) == "number") != (gojq.TypeOf(r) == "number") {
		m.mixed = true
	}
	switch {
	case leftText && rightText:
		if ordered && misordered(s, t) {
			warnIfNumeric(m, s)
		}
	case leftText && gojq.TypeOf(r) == "number", rightText && gojq.TypeOf(l) == "number":
		warnIfNumeric(m, cmp.Or(s, t))
	}
	return m.compareDeep(l, r, 0)
}

// compareKeys orders two items, or the arrays of outputs that sort_by and the like have for them.
func (m *Machine) compareKeys(l, r any) int {
	left, _ := l.([]any)
	right, _ := r.([]any)
	if len(left) == 0 || len(right) == 0 {
		return m.compareWatched(l, r, true)
	}
	return slices.CompareFunc(left, right, func(l, r any) int { return m.compareWatched(l, r, true) })
}

// difference is l - r for two arrays, and nil for anything else.
func difference(m *Machine, v any, args []any) any {
	l, leftArray := v.([]any)
	r, rightArray := args[0].([]any)
	if !leftArray || !rightArray {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(l), func(item any) bool {
		return slices.ContainsFunc(r, func(other any) bool { return m.compareDeep(item, other, 0) == 0 })
	})
}

// containing is the limit of contains.
func containing(m *Machine, v any, args []any) any {
	if kind := gojq.TypeOf(v); kind == "boolean" || kind != gojq.TypeOf(args[0]) {
		return nil
	}
	return []any{m.contains(v, args[0], 0)}
}

func (m *Machine) contains(whole, part any, depth int) bool {
	m.guard.descend(depth)
	switch part := part.(type) {
	case string:
		s, ok := whole.(string)
		return ok && strings.Contains(s, part)
	case []any:
		items, ok := whole.([]any)
		for _, wanted := range part {
			ok = ok && slices.ContainsFunc(items, func(item any) bool { return m.contains(item, wanted, depth+1) })
		}
		return ok
	case map[string]any:
		object, ok := whole.(map[string]any)
		for name, wanted := range part {
			value, has := object[name]
			ok = ok && has && m.contains(value, wanted, depth+1)
		}
		return ok
	}
	return gojq.Compare(whole, part) == 0
}

// keyed is an item of an array, and what it is compared by.
type keyed struct{ key, item any }

// byKeys makes the limit of a builtin whose argument, if it has one, is the key of each item.
func byKeys(f func(*Machine, []keyed) any) native {
	return func(m *Machine, v any, args []any) any {
		items, _ := v.([]any)
		keys := items
		if len(args) > 0 {
			keys, _ = args[0].([]any)
		}
		if len(items) == 0 || len(keys) != len(items) {
			return nil
		}
		all := make([]keyed, len(items))
		for i := range all {
			all[i] = keyed{keys[i], items[i]}
		}
		return []any{f(m, all)}
	}
}

// extremeItem finds the first of the least items, or the last of the greatest.
func extremeItem(least bool) func(*Machine, []keyed) any {
	return func(m *Machine, all []keyed) any {
		best := all[0]
		for _, next := range all[1:] {
			if m.compareKeys(best.key, next.key) > 0 == least {
				best = next
			}
		}
		return best.item
	}
}

func sortedItems(m *Machine, all []keyed) any {
	slices.SortStableFunc(all, func(l, r keyed) int { return m.compareKeys(l.key, r.key) })
	return itemsOf(all)
}

func groupedItems(m *Machine, all []keyed) any {
	return m.eachGroup(all, func(group []keyed) any { return itemsOf(group) })
}

func uniqueItems(m *Machine, all []keyed) any {
	return m.eachGroup(all, func(group []keyed) any { return group[0].item })
}

// eachGroup returns what f makes of each group of equal keys, in their order.
func (m *Machine) eachGroup(all []keyed, f func([]keyed) any) (results []any) {
	slices.SortStableFunc(all, func(l, r keyed) int { return m.compareDeep(l.key, r.key, 0) })
	for len(all) > 0 {
		n := 1
		for n < len(all) && m.compareDeep(all[0].key, all[n].key, 0) == 0 {
			n++
		}
		results = append(results, f(all[:n]))
		all = all[n:]
	}
	return results
}

func itemsOf(all []keyed) []any {
	items := make([]any, len(all))
	for i := range all {
		items[i] = all[i].item
	}
	return items
}
