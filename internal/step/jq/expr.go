package jq

import (
	"math"
	"slices"
)

// An expr is a compiled expression. It has one of two forms: most expressions have at most one output and return it,
// and the others push theirs on the Machine's stack. All outputs of a part are made before the next part runs.
type expr struct {
	one  unary // returns no value if there is no output
	many func(m *Machine, in Value)
	some func(m *Machine, in Value, n int) // is many, but may stop after n outputs; or nil

	at          *place // the place of every output in the document, or nil if it is not known
	interpreted bool   // gojq runs it
}

type (
	unary func(m *Machine, v Value) Value
	dyad  func(m *Machine, l, r Value) Value
)

func (e *expr) push(m *Machine, in Value) {
	if e.one != nil {
		m.push(e.one(m, in))
	} else {
		e.many(m, in)
	}
}

// pushFirst pushes at most n outputs.
func (e *expr) pushFirst(m *Machine, in Value, n int) {
	base := len(m.stack)
	if e.some != nil {
		e.some(m, in, n)
	} else {
		e.push(m, in)
	}
	m.stack = m.stack[:min(len(m.stack), base+n)]
}

func constant(v Value) *expr {
	return &expr{one: func(*Machine, Value) Value { return v }}
}

func identity(at *place) *expr {
	return &expr{at: at, one: func(_ *Machine, in Value) Value { return in }}
}

// each calls body, which pushes outputs, for every output of source.
func each(source *expr, body func(m *Machine, in, v Value)) *expr {
	some := func(m *Machine, in Value, n int) {
		base := len(m.stack)
		source.push(m, in)
		top := len(m.stack)
		for i := base; i < top && len(m.stack)-top < n && m.going(); i++ {
			body(m, in, m.stack[i])
		}
		m.stack = append(m.stack[:base], m.stack[top:]...)
	}
	return &expr{some: some, many: func(m *Machine, in Value) { some(m, in, math.MaxInt) }}
}

// gather turns all outputs of source into at most one value.
func gather(source *expr, f func(m *Machine, outputs []Value) Value) *expr {
	return &expr{one: func(m *Machine, in Value) (v Value) {
		base := len(m.stack)
		if source.push(m, in); !m.odd {
			v = f(m, m.stack[base:])
		}
		m.stack = m.stack[:base]
		return v
	}}
}

func pipe(left, right *expr) *expr {
	first, second := left.one, right.one
	if first == nil || second == nil {
		e := each(left, func(m *Machine, _, v Value) { right.push(m, v) })
		e.at = right.at
		return e
	}
	return &expr{at: right.at, one: func(m *Machine, in Value) Value {
		if in = first(m, in); in.none() {
			return in
		}
		return second(m, in)
	}}
}

func comma(left, right *expr) *expr {
	return &expr{many: func(m *Machine, in Value) {
		left.push(m, in)
		right.push(m, in)
	}}
}

// bind runs body with each output of source in a slot. Compiled code has no recursion, so one slot is enough.
func bind(source *expr, slot int, body *expr) *expr {
	if source.one == nil || body.one == nil {
		e := each(source, func(m *Machine, in, v Value) {
			m.slots[slot] = v
			body.push(m, in)
		})
		e.at = body.at
		return e
	}
	return &expr{at: body.at, one: func(m *Machine, in Value) Value {
		v := source.one(m, in)
		if v.none() {
			return v
		}
		m.slots[slot] = v
		return body.one(m, in)
	}}
}

func branch(condition, then, otherwise *expr) *expr {
	if condition.one == nil || then.one == nil || otherwise.one == nil {
		return each(condition, func(m *Machine, in, v Value) {
			if v.Truthy() {
				then.push(m, in)
			} else {
				otherwise.push(m, in)
			}
		})
	}
	return &expr{one: func(m *Machine, in Value) Value {
		switch v := condition.one(m, in); {
		case v.none():
			return v
		case v.Truthy():
			return then.one(m, in)
		}
		return otherwise.one(m, in)
	}}
}

func selection(condition *expr, at *place) *expr {
	test := condition.one
	if test == nil {
		e := branch(condition, identity(at), constant(Value{}))
		e.at = at
		return e
	}
	return &expr{at: at, one: func(m *Machine, in Value) Value {
		if test(m, in).Truthy() {
			return in
		}
		return Value{}
	}}
}

func truth(e *expr) *expr {
	return pipe(e, &expr{one: func(_ *Machine, v Value) Value { return boolean(v.Truthy()) }})
}

// alternative is left // right.
func alternative(left, right *expr) *expr {
	if left.one != nil && right.one != nil {
		return &expr{one: func(m *Machine, in Value) Value {
			if v := left.one(m, in); v.Truthy() {
				return v
			}
			return right.one(m, in)
		}}
	}
	truthy := pipe(left, selection(identity(nil), nil))
	return &expr{many: func(m *Machine, in Value) {
		base := len(m.stack)
		if truthy.push(m, in); len(m.stack) == base {
			right.push(m, in)
		}
	}}
}

// product calls f for every combination of the operands' outputs. The first operand changes most slowly.
func (c *compiler) product(operands []*expr, f func(m *Machine, in Value, operands []Value) Value) *expr {
	first := c.program.slots
	end := first + len(operands)
	c.program.slots = end
	if !slices.ContainsFunc(operands, func(e *expr) bool { return e.one == nil }) {
		return &expr{one: func(m *Machine, in Value) Value {
			values := m.slots[first:end]
			for i, operand := range operands {
				if values[i] = operand.one(m, in); values[i].none() {
					return Value{}
				}
			}
			return f(m, in, values)
		}}
	}
	e := &expr{one: func(m *Machine, in Value) Value { return f(m, in, m.slots[first:end]) }}
	for i := len(operands) - 1; i >= 0; i-- {
		e = bind(operands[i], first+i, e)
	}
	return e
}

// operation is the product of two operands, of which the right one runs first, as in jq.
func (c *compiler) operation(left, right *expr, f dyad) *expr {
	if left.one == nil || right.one == nil {
		return c.product([]*expr{right, left}, func(m *Machine, _ Value, v []Value) Value { return f(m, v[1], v[0]) })
	}
	return &expr{one: func(m *Machine, in Value) Value {
		r := right.one(m, in)
		if r.none() {
			return r
		}
		l := left.one(m, in)
		if l.none() {
			return l
		}
		return f(m, l, r)
	}}
}
