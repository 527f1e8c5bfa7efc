package jq

// The compiled builtins that make, cut and fold streams of values.

import (
	"bytes"
	"math"
	"slices"

	"github.com/itchyny/gojq"
)

// picks says which positions of a match each search returns.
var picks = map[string]func(*Machine, []Value) Value{"index": firstOutput, "rindex": lastOutput, "indices": array}

// function compiles a call. It leaves the builtins for text to call.
func (c *compiler) function(f *gojq.Func, at *place) *expr {
	name := signature(f)
	withArgument := func(apply dyad) *expr { return c.operation(identity(at), c.query(f.Args[0], at), apply) }
	if how := arrangements[name]; how != nil {
		if len(f.Args) == 0 {
			return arrange(identity(nil), how)
		}
		return arrange(c.query(f.Args[0], nil), how)
	}
	switch name {
	case "flatten/0":
		return c.operation(identity(at), numeral("999999999"), flatten)
	case "flatten/1":
		return withArgument(flatten)
	case "index/1", "rindex/1", "indices/1":
		return withArgument(searching(dyads[f.Name], picks[f.Name]))
	case "contains/1":
		return withArgument(containment)
	case "getpath/1":
		return withArgument(getPath)
	case "setpath/2":
		operands := []*expr{c.query(f.Args[1], at), c.query(f.Args[0], at)}
		return c.product(operands, func(m *Machine, in Value, v []Value) Value { return m.setPath(in, v[1], 1, v[0]) })
	case "pick/1":
		return c.picking(f.Args[0], at)
	case "range/3":
		return c.counting(f.Args, at)
	case "limit/2":
		return c.limit(f.Args[0], f.Args[1], at)
	case "first/1":
		if e := c.finite(f.Args[0], at); e != nil {
			return firstOf(e)
		}
		return nil
	case "last/1":
		return gather(c.query(f.Args[0], at), lastOutput)
	case "recurse/0":
		return &expr{many: descendants}
	case "paths/1":
		return pathsTo(c.query(f.Args[0], nil))
	case "walk/1":
		return bottomUp(c.finite(f.Args[0], nil))
	}
	return c.call(f, at)
}

// finite compiles an expression of which only the first outputs are wanted. It returns nil if the others may be endless.
func (c *compiler) finite(q *gojq.Query, at *place) *expr {
	before := c.endless
	if e := c.query(q, at); c.endless == before || e.one != nil {
		return e
	}
	return nil
}

func firstOf(e *expr) *expr {
	if e.one != nil {
		return e
	}
	return gather(&expr{many: func(m *Machine, in Value) { e.pushFirst(m, in, 1) }}, firstOutput)
}

func firstOutput(_ *Machine, outputs []Value) Value {
	if len(outputs) == 0 {
		return Value{}
	}
	return outputs[0]
}

func lastOutput(m *Machine, outputs []Value) Value {
	return firstOutput(m, outputs[max(len(outputs)-1, 0):])
}

func (c *compiler) limit(count, source *gojq.Query, at *place) *expr {
	e := c.finite(source, at)
	if e == nil {
		return nil
	}
	return each(c.query(count, at), func(m *Machine, in, v Value) {
		if n, ok := natural(v); !ok {
			m.odd = true
		} else if n > 0 {
			e.pushFirst(m, in, n)
		}
	})
}

// counting compiles range(from; to; step).
func (c *compiler) counting(args []*gojq.Query, at *place) *expr {
	c.endless++
	first := c.program.slots
	c.program.slots += len(args)
	e := &expr{many: func(m *Machine, _ Value) {
		bounds := m.slots[first : first+3]
		if slices.ContainsFunc(bounds, func(v Value) bool { return v.Kind() != Number || !parseNumber(v.text).small() }) {
			m.odd = true
			return
		}
		v, to, step := bounds[0], parseNumber(bounds[1].text).f, parseNumber(bounds[2].text).f
		m.odd = m.odd || step == 0 || (to-parseNumber(v.text).f)/step > stackMax
		for m.going() && (to-parseNumber(v.text).f)*math.Copysign(1, step) > 0 {
			m.push(v)
			v = m.arithmetic(gojq.OpAdd, v, bounds[2])
		}
	}}
	for i, arg := range slices.Backward(args) {
		e = bind(c.query(arg, at), first+i, e)
	}
	return e
}

func getPath(m *Machine, v, path Value) Value {
	if path.Kind() != Array {
		return m.giveUp()
	}
	for step, i := path.next(1); !step.none() && m.going(); step, i = path.next(i) {
		v = element(m, v, step)
	}
	return v
}

// children calls visit for each member of an object, or each item of an array, which has no name.
func (m *Machine) children(v Value, visit func(name, child Value)) {
	switch v.Kind() {
	case Array:
		m.search(v)
		for item, i := v.next(1); !item.none() && m.going(); item, i = v.next(i) {
			visit(Value{}, item)
		}
	case Object:
		m.search(v)
		base := m.spread(v)
		for i := base; i < len(m.members) && m.going(); i++ {
			visit(m.members[i].name, m.members[i].value)
		}
		m.members = m.members[:base]
	}
}

// descendants is "..".
func descendants(m *Machine, v Value) {
	m.push(v)
	m.children(v, func(_, child Value) { descendants(m, child) })
}

// pathsTo is paths(condition).
func pathsTo(condition *expr) *expr {
	if condition.one == nil {
		return nil
	}
	var descend func(m *Machine, v, path Value)
	descend = func(m *Machine, v, path Value) {
		var n int64
		m.children(v, func(name, child Value) {
			if name.none() {
				name = m.integer(n, 0)
				n++
			}
			longer := plus(m, path, array(m, []Value{name}))
			if condition.one(m, child).Truthy() {
				m.push(longer)
			}
			descend(m, child, longer)
		})
	}
	root := Value{text: []byte("[]")}
	return &expr{many: func(m *Machine, in Value) { descend(m, in, root) }}
}

// bottomUp is walk(f).
func bottomUp(f *expr) *expr {
	if f == nil {
		return nil
	}
	apply := single(f)
	var visit edit
	visit = func(m *Machine, v Value) (Value, bool) {
		if v.Kind() >= Array {
			v, _ = m.editChildren(v, visit)
		}
		if m.odd {
			return Value{}, true
		}
		return apply(m, v), true
	}
	return &expr{one: func(m *Machine, in Value) Value {
		out, _ := visit(m, in)
		return out
	}}
}

// single runs an expression that seldom has several outputs, and gives up if it has.
func single(e *expr) unary {
	if e.one != nil {
		return e.one
	}
	return gather(e, func(m *Machine, outputs []Value) Value {
		if len(outputs) > 1 {
			return m.giveUp()
		}
		return firstOutput(m, outputs)
	}).one
}

// fold compiles foreach, and reduce if there is nothing to extract. The state is the last output of the update.
func (c *compiler) fold(f gojq.Foreach, at *place) *expr {
	state := c.slot()
	current := stored(state, nil)
	start := c.query(f.Start, at)
	loop := c.destructure(c.query(f.Query, at), f.Patterns, func() *expr {
		extract := constant(Value{})
		if f.Extract != nil {
			extract = pipe(current, c.query(f.Extract, nil))
		}
		return bind(pipe(pipe(current, c.query(f.Update, nil)), &expr{one: shallow}), state, extract)
	})
	if loop == nil {
		return nil
	}
	if f.Extract == nil {
		loop = gather(loop, func(m *Machine, _ []Value) Value { return m.slots[state] })
	}
	return bind(start, state, loop)
}

// shallow gives up on the state of a loop that may be nested too deep, which gojq reports.
func shallow(m *Machine, v Value) Value {
	if len(v.text) > 2*depthMax && bytes.Count(v.text, []byte("["))+bytes.Count(v.text, []byte("{")) > depthMax {
		return m.giveUp()
	}
	return v
}
