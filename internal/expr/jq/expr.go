package jq

import (
	"math"
	"slices"
)

// An expr is a jq expression compiled to a closure. The compiler builds a filter from the combinators in this file. The
// closures run on a Machine, which holds the state of one evaluation: a stack of values, and registers for variables.
//
// A jq expression can have any number of outputs, so an expr has one of two forms. Most expressions have at most
// one output, and return it from evalOne. The others set evalMany, which pushes the outputs on the Machine's stack.
// Evaluation is eager: an expression produces all its outputs before the next one runs.
type expr struct {
	evalOne    unaryFunc                         // if there is no output, returns the zero Value, which is called "absent"
	evalMany   func(m *Machine, in Value)        // set if evalOne is nil
	evalFirstN func(m *Machine, in Value, n int) // like evalMany, but may stop after n outputs; optional

	// outputPath is set if every output is the value at a constant path of the input line, such as .user.id. The line is
	// scanned once for all such paths, so a member access on that output needs no search. outputPath is nil if there is no
	// such path or it is not known.
	outputPath *pathNode
	// interpreted is set if the expression could not be compiled, and calls the gojq interpreter.
	interpreted bool
}

// unaryFunc and binaryFunc compute at most one output from one value and from two values.
type (
	unaryFunc  func(m *Machine, v Value) Value
	binaryFunc func(m *Machine, l, r Value) Value
)

// pushOutputs evaluates e, in either form, and pushes its outputs on the Machine's stack.
func (e *expr) pushOutputs(m *Machine, in Value) {
	if e.evalOne != nil {
		m.push(e.evalOne(m, in))
	} else {
		e.evalMany(m, in)
	}
}

// pushFirstN is like pushOutputs, but pushes only the first n outputs.
func (e *expr) pushFirstN(m *Machine, in Value, n int) {
	base := len(m.stack)
	if e.evalFirstN != nil {
		e.evalFirstN(m, in, n)
	} else {
		e.pushOutputs(m, in)
	}
	m.stack = m.stack[:min(len(m.stack), base+n)]
}

func constantExpr(v Value) *expr {
	return &expr{evalOne: func(*Machine, Value) Value { return v }}
}

// identityExpr implements ".". inputPath is the constant path of its input, in the sense of expr.outputPath.
func identityExpr(inputPath *pathNode) *expr {
	return &expr{outputPath: inputPath, evalOne: func(_ *Machine, in Value) Value { return in }}
}

// forEachOutput returns an expression that calls body for every output v of generator. The outputs of the expression
// are the values that body pushes.
func forEachOutput(generator *expr, body func(m *Machine, in, v Value)) *expr {
	evalFirstN := func(m *Machine, in Value, n int) {
		base := len(m.stack)
		generator.pushOutputs(m, in)
		top := len(m.stack)
		// canContinue returns false once the evaluation is canceled, has exceeded its limits, or must be redone by gojq.
		for i := base; i < top && len(m.stack)-top < n && m.canContinue(); i++ {
			body(m, in, m.stack[i])
		}
		// Drop the outputs of generator, and move those of body down in their place.
		m.stack = append(m.stack[:base], m.stack[top:]...)
	}
	return &expr{evalFirstN: evalFirstN, evalMany: func(m *Machine, in Value) { evalFirstN(m, in, math.MaxInt) }}
}

// collectOutputs returns an expression that passes all outputs of generator to f, which reduces them to at most one
// value.
func collectOutputs(generator *expr, f func(m *Machine, outputs []Value) Value) *expr {
	return &expr{evalOne: func(m *Machine, in Value) (v Value) {
		base := len(m.stack)
		// needsFallback is set after an error, or after a case that the compiled closures do not handle. The gojq interpreter then
		// reruns the entire filter, so no result is needed.
		if generator.pushOutputs(m, in); !m.needsFallback {
			v = f(m, m.stack[base:])
		}
		m.stack = m.stack[:base]
		return v
	}}
}

// pipeExpr implements left | right.
func pipeExpr(left, right *expr) *expr {
	first, second := left.evalOne, right.evalOne
	if first == nil || second == nil {
		e := forEachOutput(left, func(m *Machine, _, v Value) { right.pushOutputs(m, v) })
		e.outputPath = right.outputPath
		return e
	}
	return &expr{outputPath: right.outputPath, evalOne: func(m *Machine, in Value) Value {
		if in = first(m, in); in.isAbsent() {
			return in
		}
		return second(m, in)
	}}
}

// commaExpr implements left, right.
func commaExpr(left, right *expr) *expr {
	return &expr{evalMany: func(m *Machine, in Value) {
		left.pushOutputs(m, in)
		right.pushOutputs(m, in)
	}}
}

// bindRegister returns an expression that stores each output of generator in Machine.registers[register] and then runs
// body, as in "generator as $x | body". Compiled code is never recursive, so a variable has only one value at a time, and
// one register is enough.
func bindRegister(generator *expr, register int, body *expr) *expr {
	if generator.evalOne == nil || body.evalOne == nil {
		e := forEachOutput(generator, func(m *Machine, in, v Value) {
			m.registers[register] = v
			body.pushOutputs(m, in)
		})
		e.outputPath = body.outputPath
		return e
	}
	return &expr{outputPath: body.outputPath, evalOne: func(m *Machine, in Value) Value {
		v := generator.evalOne(m, in)
		if v.isAbsent() {
			return v
		}
		m.registers[register] = v
		return body.evalOne(m, in)
	}}
}

// ifExpr implements if condition then ... else ... end.
func ifExpr(condition, then, otherwise *expr) *expr {
	if condition.evalOne == nil || then.evalOne == nil || otherwise.evalOne == nil {
		return forEachOutput(condition, func(m *Machine, in, v Value) {
			if m.isTrue(v) {
				then.pushOutputs(m, in)
			} else {
				otherwise.pushOutputs(m, in)
			}
		})
	}
	return &expr{evalOne: func(m *Machine, in Value) Value {
		switch v := condition.evalOne(m, in); {
		case v.isAbsent():
			return v
		case m.isTrue(v):
			return then.evalOne(m, in)
		}
		return otherwise.evalOne(m, in)
	}}
}

// selectExpr implements select(condition).
func selectExpr(condition *expr, inputPath *pathNode) *expr {
	test := condition.evalOne
	if test == nil {
		e := ifExpr(condition, identityExpr(inputPath), constantExpr(Value{}))
		e.outputPath = inputPath
		return e
	}
	return &expr{outputPath: inputPath, evalOne: func(m *Machine, in Value) Value {
		if m.isTrue(test(m, in)) {
			return in
		}
		return Value{}
	}}
}

// truthinessExpr converts each output of e to a boolean.
func truthinessExpr(e *expr) *expr {
	return pipeExpr(e, &expr{evalOne: func(m *Machine, v Value) Value { return boolValue(m.isTrue(v)) }})
}

// alternativeExpr implements left // right: the truthy outputs of left or, if there are none, the outputs of right.
func alternativeExpr(left, right *expr) *expr {
	if left.evalOne != nil && right.evalOne != nil {
		return &expr{evalOne: func(m *Machine, in Value) Value {
			if v := left.evalOne(m, in); m.isTrue(v) {
				return v
			}
			return right.evalOne(m, in)
		}}
	}
	truthy := pipeExpr(left, selectExpr(identityExpr(nil), nil))
	return &expr{evalMany: func(m *Machine, in Value) {
		base := len(m.stack)
		if truthy.pushOutputs(m, in); len(m.stack) == base {
			right.pushOutputs(m, in)
		}
	}}
}

// cartesianProduct returns an expression that calls f for every combination of the operands' outputs. The first
// operand varies most slowly.
func (c *compiler) cartesianProduct(operands []*expr, f func(m *Machine, in Value, operands []Value) Value) *expr {
	// Reserve one register for each operand.
	first := c.program.numRegisters
	end := first + len(operands)
	c.program.numRegisters = end
	if !slices.ContainsFunc(operands, func(e *expr) bool { return e.evalOne == nil }) {
		return &expr{evalOne: func(m *Machine, in Value) Value {
			values := m.registers[first:end]
			for i, operand := range operands {
				if values[i] = operand.evalOne(m, in); values[i].isAbsent() {
					return Value{}
				}
			}
			return f(m, in, values)
		}}
	}
	e := &expr{evalOne: func(m *Machine, in Value) Value { return f(m, in, m.registers[first:end]) }}
	for i := len(operands) - 1; i >= 0; i-- {
		e = bindRegister(operands[i], first+i, e)
	}
	return e
}

// binaryExpr is cartesianProduct for two operands. As in jq, the right operand is evaluated first.
func (c *compiler) binaryExpr(left, right *expr, f binaryFunc) *expr {
	if left.evalOne == nil || right.evalOne == nil {
		return c.cartesianProduct([]*expr{right, left}, func(m *Machine, _ Value, v []Value) Value { return f(m, v[1], v[0]) })
	}
	return &expr{evalOne: func(m *Machine, in Value) Value {
		r := right.evalOne(m, in)
		if r.isAbsent() {
			return r
		}
		l := left.evalOne(m, in)
		if l.isAbsent() {
			return l
		}
		return f(m, l, r)
	}}
}
