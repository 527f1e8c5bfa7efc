package jq

import (
	"bytes"
	"slices"
)

// An edit returns v with a change at some paths, and whether there was one. No value means that v is deleted, unless Machine.odd is set.
type edit func(m *Machine, v Value) (out Value, changed bool)

// setPath is setpath with the steps behind offset i of path.
func (m *Machine) setPath(v, path Value, i int, value Value) Value {
	if path.Kind() != Array || len(path.text) > depthMax {
		return m.giveUp()
	}
	step, end := path.next(i)
	if step.none() {
		return value
	}
	out, _ := m.editAt(v, step, func(m *Machine, old Value) (Value, bool) { return m.setPath(old, path, end, value), true })
	return out
}

// merge is l * r for two objects. Of other values it takes r.
func merge(m *Machine, l, r Value) Value {
	if l.Kind() != Object || r.Kind() != Object {
		return r
	}
	m.children(r, func(name, value Value) {
		l, _ = m.editMember(l, name, func(m *Machine, old Value) (Value, bool) { return merge(m, old, value), true })
	})
	l.flags &^= verbatim
	return l
}

// editAt applies a change to v[key].
func (m *Machine) editAt(v, key Value, change edit) (Value, bool) {
	if key.Kind() == String {
		return m.editMember(v, m.normal(key), change)
	}
	return m.editItem(v, key, change)
}

// editMember applies a change to a member, whose name is in normal form. A new one goes last.
func (m *Machine) editMember(v, name Value, change edit) (Value, bool) {
	m.search(v)
	object := m.tidied(v)
	if m.odd {
		return Value{}, true
	}
	b := object.text
	start, end, old := len(b)-1, len(b)-1, null
	for i := 1; i < len(b)-1; i++ {
		if bytes.HasPrefix(b[i:], name.text) {
			start, end = i, skipValue(b, i+len(name.text)+1)
			old = object.part(i+len(name.text)+1, end)
			break
		}
		i = skipValue(b, skipString(b, i)+1)
	}
	value, changed := change(m, old)
	if !changed || value.none() && start == end {
		return v, false
	}
	made := len(m.scratch)
	out := append(m.scratch, b[:start]...)
	if start == end && start > 1 {
		out = append(out, ',')
	}
	if !value.none() {
		out = append(append(out, name.text...), ':')
		out = append(value.appendNormal(out), ',')
	}
	if end < len(b)-1 {
		out = append(out, b[end+1:len(b)-1]...)
	}
	m.scratch = closed(out, '}')
	return m.made(made, floating|tidy), true
}

// tidied returns an object, or null as an empty one, with the flag tidy.
func (m *Machine) tidied(v Value) Value {
	switch {
	case v.flags&tidy != 0:
		return v
	case v.Kind() == Null:
		return m.assemble(len(m.members))
	case v.Kind() != Object:
		return m.giveUp()
	}
	base := m.spread(v)
	size := 1
	for i := base; i < len(m.members); i++ {
		size += len(m.members[i].name.text) + len(m.members[i].value.text) + len(":,")
	}
	if size == len(v.text) && v.flags&(spaced|escaped) == 0 {
		m.members = m.members[:base]
	} else {
		v.text = m.assemble(base).text
	}
	return Value{v.text, v.flags&floating | tidy}
}

// editItem applies a change to an item of an array. It leaves it to gojq to make an array longer.
func (m *Machine) editItem(v, index Value, change edit) (Value, bool) {
	if v.Kind() != Array {
		return m.giveUp(), true
	}
	m.search(v)
	base := len(m.stack)
	iterate(m, v)
	n := len(m.stack) - base
	i, ok := position(index, n)
	var item Value
	changed := false
	if !ok || i < 0 || i == n {
		item, grows := change(m, null)
		m.odd = m.odd || !ok || grows && !item.none()
	} else if item, changed = change(m, m.stack[base+i]); changed {
		m.stack[base+i] = item
		v = array(m, slices.DeleteFunc(m.stack[base:], Value.none))
	}
	m.stack = m.stack[:base]
	return v, changed
}

// editChildren applies a change to all items of an array, or all members of an object.
func (m *Machine) editChildren(v Value, change edit) (_ Value, changed bool) {
	base := len(m.stack)
	m.children(v, func(name, child Value) {
		child, ok := change(m, child)
		changed = changed || ok
		if !child.none() {
			m.push(name)
			m.push(child)
		}
	})
	parts := m.stack[base:]
	m.stack = m.stack[:base]
	switch {
	case !changed || m.odd:
		return v, false
	case v.Kind() == Array:
		return array(m, parts), true
	}
	first := len(m.members)
	for i := 0; i < len(parts); i += 2 {
		m.members = append(m.members, member{parts[i], parts[i+1]})
	}
	return m.assemble(first), true
}
