package jq

import (
	"bytes"
	"slices"
)

// An editFunc returns a changed copy of v, and reports whether it changed anything. jq's assignments, del and setpath
// are implemented as nested editFuncs, one for each key or index of a path.
//
// A Machine is weir's fast evaluator for jq filters. Its Values are JSON text that is never decoded, so each editFunc
// writes the new text of its object or array to the Machine's scratch buffer. On an error or an unusual case, the Machine
// gives up: fallBack sets needsFallback, and the filter is later rerun by gojq, a complete but slower interpreter.
//
// The zero Value is called absent. An editFunc returns it to delete v. fallBack returns it too, but the result is then
// ignored.
type editFunc func(m *Machine, v Value) (out Value, changed bool)

// setPath implements jq's setpath. path is the text of a JSON array of keys and indexes, and i is the byte offset in
// that text of the next one to apply.
func (m *Machine) setPath(v, path Value, i int, value Value) Value {
	// setPath recurses once for each element of path. An element takes at least one byte, so limiting the length of the text
	// limits the depth of the recursion.
	if path.Kind() != Array || len(path.text) > maxNestingDepth {
		return m.fallBack()
	}
	key, end := path.nextElement(i)
	if key.isAbsent() {
		return value
	}
	out, _ := m.editMemberOrItem(v, key, func(m *Machine, old Value) (Value, bool) { return m.setPath(old, path, end, value), true })
	return out
}

// deepMerge implements l * r for two objects. If either is not an object, it returns r.
func deepMerge(m *Machine, l, r Value) Value {
	if l.Kind() != Object || r.Kind() != Object {
		return r
	}
	m.forEachChild(r, func(name, value Value) {
		l, _ = m.editMember(l, name, func(m *Machine, old Value) (Value, bool) { return deepMerge(m, old, value), true })
	})
	// flagVerbatim marks an unchanged input line, which is printed exactly as it was received. A merge result is not one.
	l.flags &^= flagVerbatim
	return l
}

// editMemberOrItem applies change to v[key], where key is a member name or an array index.
func (m *Machine) editMemberOrItem(v, key Value, change editFunc) (Value, bool) {
	if key.Kind() == String {
		return m.editMember(v, m.normalizeString(key), change)
	}
	return m.editArrayItem(v, key, change)
}

// editMember applies change to the named member of the object v. A missing member is passed to change as null, and is
// added at the end. name must be in normal form, which is how jq -c prints JSON: without needless whitespace or escapes.
func (m *Machine) editMember(v, name Value, change editFunc) (Value, bool) {
	// One run of a filter may scan only so many bytes before the Machine falls back to gojq. Count v against that limit.
	m.chargeScanBudget(v)
	object := m.normalizeObject(v)
	if m.needsFallback {
		return Value{}, true
	}
	b := object.text
	// Find the member. b[start:end] is its name and value, and is empty if the member is missing.
	start, end, old := len(b)-1, len(b)-1, nullValue
	for i := 1; i < len(b)-1; i++ {
		if bytes.HasPrefix(b[i:], name.text) {
			start, end = i, skipValue(b, i+len(name.text)+1)
			old = object.subValue(i+len(name.text)+1, end)
			break
		}
		i = skipValue(b, skipString(b, i)+1)
	}
	value, changed := change(m, old)
	if !changed || value.isAbsent() && start == end {
		return v, false
	}
	scratchStart := len(m.scratch)
	out := append(m.scratch, b[:start]...)
	if start == end && start > 1 {
		out = append(out, ',')
	}
	if !value.isAbsent() {
		out = append(append(out, name.text...), ':')
		out = append(value.appendNormalized(out), ',')
	}
	if end < len(b)-1 {
		out = append(out, b[end+1:len(b)-1]...)
	}
	m.scratch = closeContainer(out, '}')
	// finishValue returns the text written since scratchStart as a Value.
	//
	// Results must be the same as gojq's, which holds some integers as float64 and so rounds them above 2^53.
	// flagMaybeFloat warns later arithmetic that this text may contain such an integer.
	return m.finishValue(scratchStart, flagMaybeFloat|flagUniqueKeys), true
}

// normalizeObject returns the object v in normal form and without duplicate names, marked with flagUniqueKeys. It
// treats null as an empty object.
func (m *Machine) normalizeObject(v Value) Value {
	switch {
	case v.flags&flagUniqueKeys != 0:
		return v
	case v.Kind() == Null:
		// popObject builds an object from the members at and above the given index of the stack m.members. There are none here,
		// so it returns {}.
		return m.popObject(len(m.members))
	case v.Kind() != Object:
		return m.fallBack()
	}
	// Split v onto the stack m.members, without duplicates. popObject(base) turns those members into text again.
	base := m.pushMembers(v)
	size := 1
	for i := base; i < len(m.members); i++ {
		size += len(m.members[i].name.text) + len(m.members[i].value.text) + len(":,")
	}
	// size is the length of the object without duplicates. If the text has the same length, no duplicate was dropped. It
	// then needs no rewriting, unless it has needless whitespace or escapes.
	if size == len(v.text) && v.flags&(flagWhitespace|flagExtraEscapes) == 0 {
		m.members = m.members[:base]
	} else {
		v.text = m.popObject(base).text
	}
	return Value{v.text, v.flags&flagMaybeFloat | flagUniqueKeys}
}

// editArrayItem applies change to an item of the array v. An edit that would extend the array is left to gojq.
func (m *Machine) editArrayItem(v, index Value, change editFunc) (Value, bool) {
	if v.Kind() != Array {
		return m.fallBack(), true
	}
	m.chargeScanBudget(v)
	base := len(m.stack)
	pushElements(m, v)
	n := len(m.stack) - base
	i, ok := resolveIndex(index, n)
	var item Value
	changed := false
	// resolveIndex returns -1 or n for an index that is out of range. Such an item counts as null. Deleting it does nothing,
	// but storing a value there is left to gojq.
	if !ok || i < 0 || i == n {
		item, wouldExtend := change(m, nullValue)
		m.needsFallback = m.needsFallback || !ok || wouldExtend && !item.isAbsent()
	} else if item, changed = change(m, m.stack[base+i]); changed {
		m.stack[base+i] = item
		v = newArray(m, slices.DeleteFunc(m.stack[base:], Value.isAbsent))
	}
	m.stack = m.stack[:base]
	return v, changed
}

// editChildren applies change to every item of an array, or to every value of an object.
func (m *Machine) editChildren(v Value, change editFunc) (_ Value, changed bool) {
	base := len(m.stack)
	m.forEachChild(v, func(name, child Value) {
		child, ok := change(m, child)
		changed = changed || ok
		if !child.isAbsent() {
			m.push(name) // For an array item, name is absent, and push ignores it.
			m.push(child)
		}
	})
	parts := m.stack[base:]
	m.stack = m.stack[:base]
	switch {
	case !changed || m.needsFallback:
		return v, false
	case v.Kind() == Array:
		return newArray(m, parts), true
	}
	first := len(m.members)
	for i := 0; i < len(parts); i += 2 {
		m.members = append(m.members, member{parts[i], parts[i+1]})
	}
	return m.popObject(first), true
}
