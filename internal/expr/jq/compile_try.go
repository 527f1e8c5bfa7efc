package jq

import (
	"bytes"

	"github.com/itchyny/gojq"
)

// failurePredicates maps a builtin to a cheap test for inputs on which it is certain to fail. Filters often try
// these builtins on every line, as in tonumber?, and the test avoids a call of the gojq interpreter for each
// failure.
//
// Without the tests, a run in which tonumber? fails on each line takes almost five times as long.
var failurePredicates = map[string]func(Value) bool{
	"tonumber/0": func(v Value) bool {
		if v.Kind() != String {
			return v.Kind() != Number
		}
		return !bytes.ContainsAny(v.text, "0123456789\\")
	},
	"fromjson/0": func(v Value) bool {
		// fromjson fails unless v is a string that contains JSON. v.text starts with the quote, so v.text[1] is the string's
		// first character. kindByFirstByte gives Null for a character that starts no JSON value. It also gives Null for n and N
		// (null, NaN), a space and a backslash, but fromjson may succeed on strings that start with those.
		return v.Kind() != String || kindByFirstByte[v.text[1]] == Null && !bytes.ContainsAny(v.text[1:2], "nN \\")
	},
}

// compileTry compiles the jq expression "try body catch handler". It returns nil if the body cannot be compiled.
// If the expression's input is known to be a fixed field of the line, such as .user, inputPath is that field's path.
//
// Filters are compiled to closures, which run on a Machine that holds the state of the evaluation. The closures cannot
// raise or catch errors: on an error they only set Machine.needsFallback. The compiled body therefore runs first, and
// if it sets that flag, gojq reruns the try expression alone. If the try expression cannot run in gojq on its own, the
// flag stays set and gojq reruns the entire filter.
func (c *compiler) compileTry(t *gojq.Term, inputPath *pathNode) *expr {
	body := c.compileToClosure(t.Try.Body, inputPath)
	if body == nil {
		return nil
	}
	// Without a catch clause, an error yields no output, which the zero Value stands for.
	handler := constantExpr(Value{})
	if t.Try.Catch != nil {
		handler = c.compileScalarLiteral(t.Try.Catch)
	}
	// A handler that is not a literal runs only in gojq, and may have any number of outputs.
	if handler == nil {
		// Closures compute all their outputs at once, which might never end for such a handler. Raising this count tells an
		// enclosing builtin that needs only the first outputs, such as limit, to leave the expression to gojq.
		c.numUnbounded++
	} else if willFail := c.compileFailureTest(t.Try.Body, inputPath); willFail != nil {
		body = ifExpr(willFail, handler, body)
	}
	fallback := c.compileForGojq(&gojq.Query{Term: t}) // nil if the try expression cannot run in gojq on its own
	switch {
	case fallback == nil:
		return body
	// evalOne is set on an expression with at most one output. Keep that faster form.
	case body.evalOne != nil && handler != nil:
		return &expr{evalOne: atMostOneOutput(withFallback(body, fallback))}
	}
	return withFallback(body, fallback)
}

// compileScalarLiteral compiles q if it is a scalar literal, and returns nil otherwise.
func (c *compiler) compileScalarLiteral(q *gojq.Query) *expr {
	_, isLiteral := constantString(q)
	for _, kind := range []gojq.TermType{gojq.TermTypeNull, gojq.TermTypeTrue, gojq.TermTypeFalse, gojq.TermTypeNumber} {
		// bareTerm is not nil if q is just one term of that kind, with nothing such as [0] or ? after it.
		isLiteral = isLiteral || bareTerm(q, kind) != nil
	}
	if !isLiteral {
		return nil
	}
	return c.compileToClosure(q, nil)
}

// compileFailureTest returns an expression that outputs true if q is certain to fail. It returns nil unless q calls
// a builtin in failurePredicates, optionally after a constant path, as in .a.b | tonumber.
func (c *compiler) compileFailureTest(q *gojq.Query, inputPath *pathNode) *expr {
	// Look inside parentheses.
	if t := bareTerm(q, gojq.TermTypeQuery); t != nil {
		return c.compileFailureTest(t.Query, inputPath)
	}
	input := identityExpr(inputPath)
	if q.Op == gojq.OpPipe && len(q.Patterns)+len(q.FuncDefs) == 0 && constantPath(q.Left) != nil {
		input, q = c.compileQuery(q.Left, inputPath), q.Right
	}
	if t := bareTerm(q, gojq.TermTypeFunc); t != nil {
		if willFail := failurePredicates[nameAndArity(t.Func)]; willFail != nil {
			return pipeExpr(input, &expr{evalOne: func(_ *Machine, v Value) Value { return boolValue(willFail(v)) }})
		}
	}
	return nil
}

// withFallback returns an expression that runs body. If body sets Machine.needsFallback, the expression discards
// its outputs, clears the flag and runs fallback instead.
func withFallback(body, fallback *expr) *expr {
	return &expr{evalMany: func(m *Machine, in Value) {
		if m.needsFallback {
			return
		}
		base := len(m.stack)
		if body.pushOutputs(m, in); m.needsFallback {
			m.stack, m.needsFallback = m.stack[:base], false
			fallback.pushOutputs(m, in)
		}
	}}
}
