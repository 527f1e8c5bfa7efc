package jq

// The compiled builtins that order, search and reshape arrays.

import (
	"bytes"
	"cmp"
	"slices"
)

// A ranked is an item of an array, and what it is compared by.
type ranked struct{ key, item Value }

// An arrangement makes a value of the items of an array. It may reorder them.
type arrangement func(m *Machine, all []ranked) Value

var arrangements = map[string]arrangement{
	"sort/0": sortItems, "sort_by/1": sortItems,
	"unique/0": firstOfGroups, "unique_by/1": firstOfGroups,
	"group_by/1": groupItems,
	"min_by/1":   bestItem(true), "max_by/1": bestItem(false),
	"reverse/0": func(m *Machine, all []ranked) Value {
		slices.Reverse(all)
		return m.itemArray(all)
	},
}

// arrange calls f with the items of its input and their keys. A key that is no value sorts first.
func arrange(key *expr, f arrangement) *expr {
	if key.one == nil {
		key = gather(key, array)
	}
	return &expr{one: func(m *Machine, in Value) (out Value) {
		if in.Kind() != Array {
			return m.giveUp()
		}
		base := len(m.ranked)
		for item, i := in.next(1); !item.none() && m.going(); item, i = in.next(i) {
			k := key.one(m, item)
			m.ranked = append(m.ranked, ranked{k, item})
			m.odd = m.odd || len(m.ranked) > stackMax/2
		}
		if m.going() {
			out = f(m, m.ranked[base:])
		}
		m.ranked = m.ranked[:base]
		return out
	}}
}

func (m *Machine) itemArray(all []ranked) Value {
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	for i := range all {
		m.write(all[i].item)
		m.scratch = append(m.scratch, ',')
	}
	m.scratch = closed(m.scratch, ']')
	return m.made(start, floating)
}

// orderKeys is compareKeys for compiled code.
func (m *Machine) orderKeys(l, r Value) int {
	switch {
	case l.none() || r.none() || !m.going():
		return m.collate(l, r)
	case l.Kind() == Array && r.Kind() == Array:
		return m.compareItems(l, r, (*Machine).order)
	}
	return m.order(l, r)
}

// collate is compare under the guard and without warnings. No value comes first.
func (m *Machine) collate(l, r Value) int {
	switch {
	case !m.going():
		return 0
	case l.none() || r.none():
		return cmp.Compare(len(l.text), len(r.text))
	case l.Kind() != r.Kind():
		return cmp.Compare(l.Kind(), r.Kind())
	}
	return m.compare(l, r)
}

// compareItems orders two arrays.
func (m *Machine) compareItems(l, r Value, compare func(m *Machine, l, r Value) int) int {
	var a, b Value
	for i, j := 1, 1; ; {
		a, i = l.next(i)
		b, j = r.next(j)
		m.search(a)
		m.search(b)
		if a.none() || b.none() {
			return cmp.Compare(len(a.text), len(b.text))
		}
		if order := compare(m, a, b); order != 0 {
			return order
		}
	}
}

// compareMembers orders two objects: by their sorted names, and then by the values.
func (m *Machine) compareMembers(l, r Value) int {
	m.search(l)
	m.search(r)
	base := m.spread(l)
	middle := m.spread(r)
	left, right := m.members[base:middle], m.members[middle:]
	byName := func(a, b member) int { return m.collate(a.name, b.name) }
	slices.SortFunc(left, byName)
	slices.SortFunc(right, byName)
	order := slices.CompareFunc(left, right, byName)
	for i := 0; order == 0 && i < len(left); i++ {
		order = m.collate(left[i].value, right[i].value)
	}
	m.members = m.members[:base]
	return order
}

func sortItems(m *Machine, all []ranked) Value {
	slices.SortStableFunc(all, func(l, r ranked) int { return m.orderKeys(l.key, r.key) })
	return m.itemArray(all)
}

func groupItems(m *Machine, all []ranked) Value { return m.mapGroups(all, (*Machine).itemArray) }

func firstOfGroups(m *Machine, all []ranked) Value {
	return m.mapGroups(all, func(_ *Machine, group []ranked) Value { return group[0].item })
}

// mapGroups returns an array of what f makes of each group of equal keys, in their order.
func (m *Machine) mapGroups(all []ranked, f arrangement) Value {
	slices.SortStableFunc(all, func(l, r ranked) int { return m.collate(l.key, r.key) })
	groups := 0
	for rest := all; len(rest) > 0; groups++ {
		n := 1
		for n < len(rest) && m.collate(rest[0].key, rest[n].key) == 0 {
			n++
		}
		all[groups].item = f(m, rest[:n])
		rest = rest[n:]
	}
	return m.itemArray(all[:groups])
}

// bestItem finds the first of the least items, or the last of the greatest.
func bestItem(least bool) arrangement {
	return func(m *Machine, all []ranked) Value {
		best := ranked{item: null}
		for i, next := range all {
			if i == 0 || m.orderKeys(best.key, next.key) > 0 == least {
				best = next
			}
		}
		return best.item
	}
}

func flatten(m *Machine, v, depth Value) Value {
	levels, ok := natural(depth)
	if !ok || v.Kind() != Array {
		return m.giveUp()
	}
	start := len(m.scratch)
	m.scratch = append(m.scratch, '[')
	m.writeFlat(v, levels)
	m.scratch = closed(m.scratch, ']')
	return m.made(start, floating)
}

func (m *Machine) writeFlat(v Value, levels int) {
	m.search(v)
	for item, i := v.next(1); !item.none() && m.going(); item, i = v.next(i) {
		if item.Kind() == Array && levels > 0 {
			m.writeFlat(item, levels-1)
		} else {
			m.write(item)
			m.scratch = append(m.scratch, ',')
		}
	}
}

// natural reads a count of at most nine digits.
func natural(v Value) (int, bool) {
	if len(v.text) > 9 || !allDigits(v.text) {
		return 0, false
	}
	return int(parseNumber(v.text).i), true
}

// alike is l == r without warnings.
func (m *Machine) alike(l, r Value) bool { return l.Kind() == r.Kind() && m.equal(l, r) }

// searching makes index, rindex or indices, which pick from the positions of a match. inText is the builtin for strings, or nil.
func searching(inText dyad, pick func(m *Machine, positions []Value) Value) dyad {
	return func(m *Machine, v, wanted Value) Value {
		switch {
		case v.Kind() == Null:
			return null
		case v.Kind() == String && inText != nil:
			return inText(m, v, wanted)
		case v.Kind() != Array:
			return m.giveUp()
		}
		m.search(v)
		base := len(m.stack)
		var n int64
		for item, i := v.next(1); !item.none() && m.going(); item, i = v.next(i) {
			if wanted.Kind() == Array && m.continues(v, i-len(item.text), wanted) || wanted.Kind() != Array && m.alike(item, wanted) {
				m.push(m.integer(n, 0))
			}
			n++
		}
		found := orNull(pick(m, m.stack[base:]))
		m.stack = m.stack[:base]
		return found
	}
}

// continues reports whether part has items, and an array has them from offset i on.
func (m *Machine) continues(whole Value, i int, part Value) bool {
	var item Value
	for wanted, j := part.next(1); !wanted.none(); wanted, j = part.next(j) {
		m.search(wanted)
		if item, i = whole.next(i); m.collate(item, wanted) != 0 {
			return false
		}
	}
	return !part.hollow()
}

// without is l - r for two arrays.
func without(m *Machine, l, r Value) Value {
	base := len(m.stack)
	iterate(m, r)
	top := len(m.stack)
	for item, i := l.next(1); !item.none() && m.going(); item, i = l.next(i) {
		if !slices.ContainsFunc(m.stack[base:top], func(other Value) bool { return m.collate(item, other) == 0 }) {
			m.push(item)
		}
	}
	rest := array(m, m.stack[top:])
	m.stack = m.stack[:base]
	return rest
}

// containment is the builtin contains.
func containment(m *Machine, whole, part Value) Value {
	if whole.Kind() != part.Kind() {
		return m.giveUp()
	}
	return boolean(m.includes(whole, part))
}

func (m *Machine) includes(whole, part Value) bool {
	if whole.Kind() != part.Kind() {
		return false
	}
	all := true
	switch part.Kind() {
	case String:
		return bytes.Contains(m.content(whole), m.content(part))
	case Array:
		m.search(part)
		for wanted, j := part.next(1); all && !wanted.none(); wanted, j = part.next(j) {
			m.search(whole)
			all = false
			for item, i := whole.next(1); !all && !item.none() && m.going(); item, i = whole.next(i) {
				all = m.includes(item, wanted)
			}
		}
	case Object:
		m.search(part)
		base := m.spread(part)
		for i := base; all && i < len(m.members) && m.going(); i++ {
			value := m.lookup(whole, m.content(m.members[i].name))
			all = !value.none() && m.includes(value, m.members[i].value)
		}
		m.members = m.members[:base]
	default:
		return m.equal(whole, part)
	}
	return all
}
