package jq

import (
	"slices"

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

// assignment compiles =, |= and the like on a constant path.
func (c *compiler) assignment(q *gojq.Query, at *place) *expr {
	path := constantPath(q.Left)
	if path == nil {
		return nil
	}
	var value *expr
	switch q.Op {
	case gojq.OpAssign:
		value = c.query(q.Right, at)
	case gojq.OpModify:
		old := c.query(q.Left, at)
		value = gather(pipe(old, c.query(q.Right, old.at)), func(m *Machine, outputs []Value) Value {
			if len(outputs) == 0 { // this deletes the member
				return m.giveUp()
			}
			return outputs[0]
		})
	case gojq.OpUpdateAlt:
		value = c.operation(c.query(q.Left, at), c.query(q.Right, at), func(_ *Machine, l, r Value) Value {
			if l.Truthy() {
				return l
			}
			return r
		})
	default:
		value = c.operation(c.query(q.Left, at), c.query(q.Right, at), operator(updates[q.Op]))
	}
	return c.operation(identity(at), value, func(m *Machine, in, v Value) Value { return m.set(in, path, v) })
}

// set returns object with v at path.
func (m *Machine) set(object Value, path []Value, v Value) Value {
	if len(path) == 0 {
		return v
	}
	base := len(m.members)
	if object.Kind() == Object {
		m.spread(object)
	} else if object.Kind() != Null {
		return m.giveUp()
	}
	old := null
	if i := m.find(base, path[0]); i >= 0 {
		old = m.members[i].value
	}
	m.put(base, path[0], m.set(old, path[1:], v))
	return m.assemble(base)
}

// deletion compiles del of constant paths.
func (c *compiler) deletion(q *gojq.Query, at *place) *expr {
	var paths [][]Value
	var reads []*expr // they fail where gojq's del fails, before anything is gone
	for q != nil {
		last := q
		if q = nil; last.Op == gojq.OpComma && len(last.FuncDefs) == 0 {
			q, last = last.Left, last.Right
		}
		path := constantPath(last)
		if path == nil {
			return nil
		}
		paths, reads = append(paths, path), append(reads, c.query(last, at))
	}
	return c.product(reads, func(m *Machine, in Value, _ []Value) Value {
		for _, path := range paths {
			if rest, found := m.remove(in, path); found {
				in = rest
			}
		}
		return in
	})
}

// remove returns object without path, if it has it.
func (m *Machine) remove(object Value, path []Value) (rest Value, found bool) {
	if object.Kind() != Object {
		return Value{}, false
	}
	base := m.spread(object)
	if i := m.find(base, path[0]); i >= 0 && len(path) == 1 {
		m.members, found = slices.Delete(m.members, i, i+1), true
	} else if i >= 0 {
		rest, found = m.remove(m.members[i].value, path[1:])
		m.members[i].value = rest
	}
	if !found {
		m.members = m.members[:base]
		return Value{}, false
	}
	return m.assemble(base), true
}
