package jq

import (
	"bytes"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// constantPath returns the names of a path such as .a.b, or nil.
func constantPath(q *gojq.Query) (names []Value) {
	if len(q.FuncDefs) > 0 || q.Term == nil || q.Term.Type != gojq.TermTypeIndex {
		return nil
	}
	for _, s := range slices.Concat([]*gojq.Suffix{{Index: q.Term.Index}}, q.Term.SuffixList) {
		if s.Index == nil {
			return nil
		}
		name, ok := constantName(s.Index)
		if !ok {
			return nil
		}
		names = append(names, Value{text: appendQuoted(nil, name)})
	}
	return names
}

// updates gives the operator within each of += -= *= /= %=.
var updates = map[gojq.Operator]gojq.Operator{
	gojq.OpUpdateAdd: gojq.OpAdd, gojq.OpUpdateSub: gojq.OpSub, gojq.OpUpdateMul: gojq.OpMul,
	gojq.OpUpdateDiv: gojq.OpDiv, gojq.OpUpdateMod: gojq.OpMod,
}

// An edit returns v with a change at some paths, and whether there was one. No value means that v is deleted, unless Machine.odd is set.
type edit func(m *Machine, v Value) (out Value, changed bool)

// assignment compiles =, |= and the like.
func (c *compiler) assignment(q *gojq.Query, at *place) *expr {
	if q.Op == gojq.OpModify {
		f := firstOf(c.query(q.Right, nil)).one
		return c.editing(q.Left, func(m *Machine, old Value) (Value, bool) { return f(m, old), true })
	}
	combine := operator(updates[q.Op])
	if combine == nil {
		combine = func(_ *Machine, old, v Value) Value {
			if q.Op == gojq.OpUpdateAlt && old.Truthy() {
				return old
			}
			return v
		}
	}
	slot := c.slot()
	e := c.editing(q.Left, func(m *Machine, old Value) (Value, bool) { return combine(m, old, m.slots[slot]), true })
	if e == nil {
		return nil
	}
	if _, computes := updates[q.Op]; computes && at != nil && constantPath(q.Left) != nil {
		e = bind(c.query(q.Left, at), c.slot(), e) // This notes a field that is missing.
	}
	return bind(c.query(q.Right, at), slot, e)
}

// deletion compiles del.
func (c *compiler) deletion(q *gojq.Query, _ *place) *expr {
	return c.editing(q, func(*Machine, Value) (Value, bool) { return Value{}, true })
}

func (c *compiler) editing(paths *gojq.Query, change edit) *expr {
	apply := c.along(paths, change)
	if apply == nil {
		return nil
	}
	return &expr{one: func(m *Machine, in Value) Value {
		if out, _ := apply(m, in); !out.none() && !m.odd {
			return out
		}
		return m.giveUp()
	}}
}

// along makes the edit that applies another at the paths of q. jq finds all paths before it changes any, so they must not overlap.
func (c *compiler) along(q *gojq.Query, change edit) edit {
	switch {
	case change == nil || len(q.FuncDefs) > 0 || len(q.Patterns) > 0:
		return nil
	case q.Term != nil:
		return c.alongTerm(q.Term, change)
	case q.Op == gojq.OpPipe:
		return c.along(q.Left, c.along(q.Right, change))
	case q.Op == gojq.OpComma:
		return c.alongAll(q, change)
	}
	return nil
}

// alongAll follows paths with commas between them.
func (c *compiler) alongAll(q *gojq.Query, change edit) edit {
	var edits []edit
	var starts []string
	for q != nil {
		last := q
		if q = nil; last.Op == gojq.OpComma && len(last.FuncDefs) == 0 {
			q, last = last.Left, last.Right
		}
		start, e := pathStart(last), c.along(last, change)
		if e == nil || slices.ContainsFunc(starts, func(s string) bool { return strings.HasPrefix(s, start) || strings.HasPrefix(start, s) }) {
			return nil
		}
		edits, starts = append(edits, e), append(starts, start)
	}
	slices.Reverse(edits)
	return func(m *Machine, v Value) (_ Value, changed bool) {
		for i := 0; i < len(edits) && m.going(); i++ {
			if out, ok := edits[i](m, v); ok {
				v, changed = out, true
			}
		}
		return v, changed
	}
}

// pathStart returns the quoted names of a constant path outside which q reads nothing.
func pathStart(q *gojq.Query) string {
	if q.Op == gojq.OpPipe {
		return pathStart(q.Left)
	}
	if t := q.Term; t != nil && t.Type == gojq.TermTypeQuery {
		if slices.ContainsFunc(t.SuffixList, func(s *gojq.Suffix) bool { return s.Index == nil || s.Index.Name == "" }) {
			return ""
		}
		return pathStart(t.Query)
	}
	var start []byte
	for _, name := range constantPath(q) {
		start = append(start, name.text...)
	}
	return string(start)
}

func (c *compiler) alongTerm(t *gojq.Term, change edit) edit {
	if len(t.SuffixList) > 0 {
		head, last := cutSuffix(t)
		return c.alongIndex(head, last.Index, change)
	}
	switch t.Type {
	case gojq.TermTypeIdentity:
		return change
	case gojq.TermTypeQuery:
		return c.along(t.Query, change)
	case gojq.TermTypeIndex:
		return c.alongIndex(&gojq.Term{Type: gojq.TermTypeIdentity}, t.Index, change)
	case gojq.TermTypeFunc:
		return c.alongCall(t.Func, change)
	}
	return nil
}

func (c *compiler) alongCall(f *gojq.Func, change edit) edit {
	switch signature(f) {
	case eachName + "/0", eachOrNoneName + "/0":
		return func(m *Machine, v Value) (Value, bool) {
			if v.Kind() >= Array {
				return m.editChildren(v, change)
			}
			m.odd = m.odd || f.Name == eachName
			return v, false
		}
	case "select/1", "values/0", "nulls/0", "booleans/0", "numbers/0", "strings/0", "arrays/0", "objects/0", "scalars/0":
		selected := single(c.query(calling(f.Name, f.Args...), nil))
		return func(m *Machine, v Value) (Value, bool) {
			if selected(m, v).none() {
				return v, false
			}
			return change(m, v)
		}
	}
	return nil
}

// alongIndex follows head[x].
func (c *compiler) alongIndex(head *gojq.Term, x *gojq.Index, change edit) edit {
	if x == nil || x.IsSlice {
		return nil
	}
	if name, ok := constantName(x); ok {
		key := Value{text: appendQuoted(nil, name)}
		return c.alongTerm(head, func(m *Machine, v Value) (Value, bool) { return m.editMember(v, key, change) })
	}
	q := x.Start
	if x.Str != nil {
		q = stringQuery(x.Str)
	}
	index, slot := single(c.query(q, nil)), c.slot()
	rest := c.alongTerm(head, func(m *Machine, v Value) (Value, bool) {
		if key := m.slots[slot]; key.Kind() == String {
			return m.editMember(v, m.normal(key), change)
		}
		return m.editItem(v, m.slots[slot], change)
	})
	if rest == nil {
		return nil
	}
	return func(m *Machine, v Value) (Value, bool) {
		if m.slots[slot] = index(m, v); m.slots[slot].none() {
			return v, false
		}
		return rest(m, v)
	}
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
