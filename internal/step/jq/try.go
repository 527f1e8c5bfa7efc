package jq

import (
	"bytes"

	"github.com/itchyny/gojq"
)

// refusals tell of some inputs that a builtin certainly fails on them. These builtins are often tried on every line.
var refusals = map[string]func(Value) bool{
	"tonumber/0": func(v Value) bool {
		if v.Kind() != String {
			return v.Kind() != Number
		}
		return !bytes.ContainsAny(v.text, "0123456789\\")
	},
	"fromjson/0": func(v Value) bool {
		return v.Kind() != String || kinds[v.text[1]] == Null && !bytes.ContainsAny(v.text[1:2], "nN \\")
	},
}

// try runs the compiled body. If that fails, gojq runs the try expression, or else the whole filter.
func (c *compiler) try(t *gojq.Term, at *place) *expr {
	body := c.native(t.Try.Body, at)
	if body == nil {
		return nil
	}
	handler := constant(Value{})
	if t.Try.Catch != nil {
		handler = c.constantOf(t.Try.Catch)
	}
	if handler == nil {
		c.endless++
	} else if refused := c.refusal(t.Try.Body, at); refused != nil {
		body = branch(refused, handler, body)
	}
	fallback := c.interpret(&gojq.Query{Term: t})
	switch {
	case fallback == nil:
		return body
	case body.one != nil && handler != nil:
		return &expr{one: single(attempt(body, fallback))}
	}
	return attempt(body, fallback)
}

// constantOf compiles q if it is a scalar constant.
func (c *compiler) constantOf(q *gojq.Query) *expr {
	_, is := constantString(q)
	for _, kind := range []gojq.TermType{gojq.TermTypeNull, gojq.TermTypeTrue, gojq.TermTypeFalse, gojq.TermTypeNumber} {
		is = is || bare(q, kind) != nil
	}
	if !is {
		return nil
	}
	return c.native(q, nil)
}

// refusal compiles the test whether q certainly fails, if q is one of refusals, perhaps behind a constant path.
func (c *compiler) refusal(q *gojq.Query, at *place) *expr {
	if t := bare(q, gojq.TermTypeQuery); t != nil {
		return c.refusal(t.Query, at)
	}
	input := identity(at)
	if q.Op == gojq.OpPipe && len(q.Patterns)+len(q.FuncDefs) == 0 && constantPath(q.Left) != nil {
		input, q = c.query(q.Left, at), q.Right
	}
	if t := bare(q, gojq.TermTypeFunc); t != nil {
		if refuses := refusals[signature(t.Func)]; refuses != nil {
			return pipe(input, &expr{one: func(_ *Machine, v Value) Value { return boolean(refuses(v)) }})
		}
	}
	return nil
}

// attempt runs body, and fallback in its place if body gives up.
func attempt(body, fallback *expr) *expr {
	return &expr{many: func(m *Machine, in Value) {
		if m.odd {
			return
		}
		base := len(m.stack)
		if body.push(m, in); m.odd {
			m.stack, m.odd = m.stack[:base], false
			fallback.push(m, in)
		}
	}}
}
