package jq

import (
	"encoding/json"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/itchyny/gojq"
)

// scriptsMax bounds the parts that are compiled for gojq. They may contain each other, so the work grows with the square.
const scriptsMax = 100

// A compiler turns the syntax tree of one filter into exprs. Its methods take the place of their input, if it is
// known, and return nil for what they do not compile.
type compiler struct {
	program *Program
	hints   *hints
	scope   *scope
	inlined int           // the bytes of the bodies that were compiled in the place of calls
	scripts int           // how many parts were compiled for gojq so far
	parts   []*gojq.Query // those that gojq runs whenever they are reached
	endless int           // how many parts so far may have any number of outputs, whatever the size of the line
	captive bool          // a part cannot run alone, mostly since it uses a parameter: gojq must run the call, or all
}

// query compiles q, or leaves it to gojq. It never returns nil.
func (c *compiler) query(q *gojq.Query, at *place) *expr {
	parts := len(c.parts)
	if e := c.native(q, at); e != nil {
		return e
	}
	c.parts = append(c.parts[:parts], q)
	c.endless++
	if e := c.interpret(q); e != nil {
		return e
	}
	c.captive = true
	return constant(Value{})
}

func (c *compiler) interpret(q *gojq.Query) *expr {
	if c.scripts >= scriptsMax {
		return nil
	}
	if q = c.scope.enclosed(q); q == nil {
		return nil
	}
	s, err := newScript(q, c.hints)
	if err != nil {
		return nil
	}
	c.scripts++
	return &expr{interpreted: true, many: func(m *Machine, in Value) {
		if m.search(in); m.odd || s.run(m, in, true) != nil {
			m.odd = true
		}
	}}
}

// native compiles the top of q.
func (c *compiler) native(q *gojq.Query, at *place) *expr {
	switch {
	case len(q.FuncDefs) > 0:
		return c.defining(q, at)
	case q.Term != nil:
		return c.term(q.Term, at)
	case len(q.Patterns) > 0:
		return c.destructure(c.query(q.Left, at), q.Patterns, func() *expr { return c.query(q.Right, at) })
	}
	switch q.Op {
	case gojq.OpPipe:
		left := c.query(q.Left, at)
		right := c.query(q.Right, left.at)
		if left.interpreted && right.interpreted { // as one part they save printing and reading what is between them
			return nil
		}
		return pipe(left, right)
	case gojq.OpComma:
		return comma(c.query(q.Left, at), c.query(q.Right, at))
	case gojq.OpAlt:
		return alternative(c.query(q.Left, at), c.query(q.Right, at))
	case gojq.OpAnd:
		return branch(c.query(q.Left, at), truth(c.query(q.Right, at)), constant(no))
	case gojq.OpOr:
		return branch(c.query(q.Left, at), constant(yes), truth(c.query(q.Right, at)))
	}
	if f := operator(q.Op); f != nil {
		return c.operation(c.query(q.Left, at), c.query(q.Right, at), f)
	}
	return c.assignment(q, at)
}

func operator(op gojq.Operator) dyad {
	switch op {
	case gojq.OpEq:
		return func(m *Machine, l, r Value) Value { return boolean(m.equal(l, r)) }
	case gojq.OpNe:
		return func(m *Machine, l, r Value) Value { return boolean(!m.equal(l, r)) }
	case gojq.OpLt:
		return func(m *Machine, l, r Value) Value { return boolean(m.order(l, r) < 0) }
	case gojq.OpLe:
		return func(m *Machine, l, r Value) Value { return boolean(m.order(l, r) <= 0) }
	case gojq.OpGt:
		return func(m *Machine, l, r Value) Value { return boolean(m.order(l, r) > 0) }
	case gojq.OpGe:
		return func(m *Machine, l, r Value) Value { return boolean(m.order(l, r) >= 0) }
	case gojq.OpAdd:
		return plus
	case gojq.OpSub, gojq.OpMul, gojq.OpDiv, gojq.OpMod:
		return func(m *Machine, l, r Value) Value { return m.arithmetic(op, l, r) }
	}
	return nil
}

func (c *compiler) term(t *gojq.Term, at *place) *expr {
	if len(t.SuffixList) > 0 {
		return c.suffix(t, at)
	}
	switch t.Type {
	case gojq.TermTypeIdentity:
		return identity(at)
	case gojq.TermTypeNull:
		return constant(null)
	case gojq.TermTypeTrue:
		return constant(yes)
	case gojq.TermTypeFalse:
		return constant(no)
	case gojq.TermTypeNumber:
		return numeral(t.Number)
	case gojq.TermTypeString:
		return c.text(t.Str, at)
	case gojq.TermTypeFormat:
		return &expr{one: formats[t.Format]}
	case gojq.TermTypeIndex:
		return c.index(nil, t.Index, at)
	case gojq.TermTypeFunc:
		return c.invoke(t.Func, at)
	case gojq.TermTypeRecurse:
		return &expr{many: descendants}
	case gojq.TermTypeReduce:
		r := t.Reduce
		return c.fold(gojq.Foreach{Query: r.Query, Patterns: r.Patterns, Start: r.Start, Update: r.Update}, at)
	case gojq.TermTypeForeach:
		f := *t.Foreach
		if f.Extract == nil {
			f.Extract = &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIdentity}}
		}
		return c.fold(f, at)
	case gojq.TermTypeObject:
		return c.object(t.Object, at)
	case gojq.TermTypeArray:
		if t.Array.Query == nil {
			return constant(Value{text: []byte("[]")})
		}
		return gather(c.query(t.Array.Query, at), array)
	case gojq.TermTypeUnary:
		if t.Unary.Op == gojq.OpSub {
			return pipe(c.query(&gojq.Query{Term: t.Unary.Term}, at), &expr{one: negate})
		}
	case gojq.TermTypeIf:
		return c.conditional(t.If, at)
	case gojq.TermTypeTry:
		return c.try(t, at)
	case gojq.TermTypeQuery:
		return c.native(t.Query, at)
	}
	return nil
}

// numeral prints a literal as gojq would: 1.0 is 1.
func numeral(text string) *expr {
	if isInteger([]byte(text)) {
		if json.Valid([]byte(text)) {
			return constant(Value{text: []byte(text)})
		}
	} else if f, err := strconv.ParseFloat(text, 64); err == nil && survives(f) {
		return constant(Value{appendFloat(nil, f), floating})
	}
	return nil
}

func literal(s string) *expr { return constant(Value{text: appendQuoted(nil, s)}) }

// text compiles a string, which may have interpolations.
func (c *compiler) text(s *gojq.String, at *place) *expr {
	if s.Queries == nil {
		if !utf8.ValidString(s.Str) {
			return nil
		}
		return literal(s.Str)
	}
	var parts []*expr
	for _, q := range slices.Backward(s.Queries) { // the last changes most slowly
		part := c.query(q, at)
		if q.Term.Str == nil {
			part = pipe(part, &expr{one: formats[s.Format]})
		}
		parts = append(parts, part)
	}
	return c.product(parts, func(m *Machine, _ Value, parts []Value) Value {
		start := len(m.scratch)
		m.scratch = append(m.scratch, '"')
		for _, part := range slices.Backward(parts) {
			m.extend(part)
		}
		m.scratch = append(m.scratch, '"')
		return m.made(start, 0)
	})
}

func (c *compiler) conditional(e *gojq.If, at *place) *expr {
	otherwise := identity(at)
	if e.Else != nil {
		otherwise = c.query(e.Else, at)
	}
	for _, elif := range slices.Backward(e.Elif) {
		otherwise = branch(c.query(elif.Cond, at), c.query(elif.Then, at), otherwise)
	}
	return branch(c.query(e.Cond, at), c.query(e.Then, at), otherwise)
}
