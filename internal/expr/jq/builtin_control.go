package jq

// This file compiles the jq builtins that generate, truncate and reduce sequences of outputs, such as range, limit
// and reduce, and those that traverse nested values.
//
// A compiled expression (expr) runs on a Machine, which has a stack for outputs, and numbered registers for variables and
// operands. An expr either returns at most one output from evalOne, or pushes any number of outputs on the stack in
// evalMany. A Value is unparsed JSON text, so the items of an array are addressed by byte offset, and the first is at
// offset 1. The zero Value is called absent, and means "no output".
//
// What compiled code cannot do is left to gojq, a third-party jq interpreter. The compile functions return nil for a form
// that they do not support, and gojq then runs that subexpression. At run time, an unusual case sets
// Machine.needsFallback, directly or by calling fallBack, and gojq reruns the entire filter. Loops call canContinue, which
// returns false after such a case, on cancellation, and at the memory limit.

import (
	"bytes"
	"math"
	"slices"

	"github.com/itchyny/gojq"
)

// indexResultFuncs maps each search builtin to the function that computes its result from the positions of all matches:
// the first position, the last one, or an array of all.
var indexResultFuncs = map[string]func(*Machine, []Value) Value{"index": firstOutput, "rindex": lastOutput, "indices": newArray}

// compileBuiltin compiles a call of a builtin. Builtins without a case here are looked up in tables of functions, by
// compileTableBuiltin. inputPath is the location of the call's input within the JSON line, such as .a.b, or nil if that
// is not known at compile time.
func (c *compiler) compileBuiltin(f *gojq.Func, inputPath *pathNode) *expr {
	name := nameAndArity(f)
	applyToInputAndArg := func(apply binaryFunc) *expr {
		return c.binaryExpr(identityExpr(inputPath), c.compileQuery(f.Args[0], inputPath), apply)
	}
	// byKeyBuiltins are those that order or group an array by a key, such as sort_by. Without an argument, each item is its
	// own key.
	if apply := byKeyBuiltins[name]; apply != nil {
		if len(f.Args) == 0 {
			return byKeyExpr(identityExpr(nil), apply)
		}
		return byKeyExpr(c.compileQuery(f.Args[0], nil), apply)
	}
	switch name {
	case "flatten/0":
		return c.binaryExpr(identityExpr(inputPath), numberLiteral("999999999"), flatten) // in effect, no depth limit
	case "flatten/1":
		return applyToInputAndArg(flatten)
	case "index/1", "rindex/1", "indices/1":
		// oneArgBuiltins has the implementation for a string input, and indexResultFuncs completes the one for an array.
		return applyToInputAndArg(indexBuiltin(oneArgBuiltins[f.Name], indexResultFuncs[f.Name]))
	case "contains/1":
		return applyToInputAndArg(containsBuiltin)
	case "getpath/1":
		return applyToInputAndArg(getPath)
	case "setpath/2":
		operands := []*expr{c.compileQuery(f.Args[1], inputPath), c.compileQuery(f.Args[0], inputPath)}
		// The function is called for each combination of the operands' outputs. args[0] is the new value, and args[1] is the path,
		// an array whose first item is at byte offset 1.
		return c.cartesianProduct(operands, func(m *Machine, in Value, args []Value) Value { return m.setPath(in, args[1], 1, args[0]) })
	case "pick/1":
		return c.compilePick(f.Args[0], inputPath)
	case "range/3":
		return c.compileRange(f.Args, inputPath)
	case "limit/2":
		return c.compileLimit(f.Args[0], f.Args[1], inputPath)
	case "first/1":
		if e := c.compileIfBounded(f.Args[0], inputPath); e != nil {
			return firstExpr(e)
		}
		return nil
	case "last/1":
		return collectOutputs(c.compileQuery(f.Args[0], inputPath), lastOutput)
	case "recurse/0":
		return &expr{evalMany: pushDescendants}
	case "paths/1":
		return pathsExpr(c.compileQuery(f.Args[0], nil))
	case "walk/1":
		return walkExpr(c.compileIfBounded(f.Args[0], nil))
	}
	return c.compileTableBuiltin(f, inputPath)
}

// compileIfBounded compiles an expression of which only the first outputs are needed. Compiled code evaluates
// eagerly, so compileIfBounded returns nil if the expression may have an unbounded number of outputs.
func (c *compiler) compileIfBounded(q *gojq.Query, inputPath *pathNode) *expr {
	// The compiler counts each construct whose outputs may be unbounded, so an unchanged count means that q has none.
	before := c.numUnbounded
	if e := c.compileQuery(q, inputPath); c.numUnbounded == before || e.evalOne != nil {
		return e
	}
	return nil
}

// firstExpr implements first(e).
func firstExpr(e *expr) *expr {
	if e.evalOne != nil {
		return e
	}
	return collectOutputs(&expr{evalMany: func(m *Machine, in Value) { e.pushFirstN(m, in, 1) }}, firstOutput)
}

// firstOutput returns outputs[0], or the absent Value if there are no outputs.
func firstOutput(_ *Machine, outputs []Value) Value {
	if len(outputs) == 0 {
		return Value{}
	}
	return outputs[0]
}

func lastOutput(m *Machine, outputs []Value) Value {
	return firstOutput(m, outputs[max(len(outputs)-1, 0):])
}

func (c *compiler) compileLimit(count, generator *gojq.Query, inputPath *pathNode) *expr {
	e := c.compileIfBounded(generator, inputPath)
	if e == nil {
		return nil
	}
	return forEachOutput(c.compileQuery(count, inputPath), func(m *Machine, in, v Value) {
		if n, ok := parseCount(v); !ok {
			m.needsFallback = true
		} else if n > 0 {
			e.pushFirstN(m, in, n)
		}
	})
}

// compileRange compiles range(from; to; step).
func (c *compiler) compileRange(args []*gojq.Query, inputPath *pathNode) *expr {
	c.numUnbounded++
	firstReg := c.program.numRegisters
	c.program.numRegisters += len(args)
	e := &expr{evalMany: func(m *Machine, _ Value) {
		bounds := m.registers[firstReg : firstReg+3]
		if slices.ContainsFunc(bounds, func(v Value) bool { return v.Kind() != Number || !parseNumber(v.text).fitsFloatExactly() }) {
			m.needsFallback = true
			return
		}
		current, to, step := bounds[0], parseNumber(bounds[1].text).f, parseNumber(bounds[2].text).f // f is the number as a float64
		m.needsFallback = m.needsFallback || step == 0 || (to-parseNumber(current.text).f)/step > maxStackValues
		for m.canContinue() && (to-parseNumber(current.text).f)*math.Copysign(1, step) > 0 {
			m.push(current)
			current = m.applyArithmetic(gojq.OpAdd, current, bounds[2])
		}
	}}
	// Wrap e so that it runs for each combination of the arguments' outputs, with those in its three registers.
	for i, arg := range slices.Backward(args) {
		e = bindRegister(c.compileQuery(arg, inputPath), firstReg+i, e)
	}
	return e
}

func getPath(m *Machine, v, path Value) Value {
	if path.Kind() != Array {
		return m.fallBack()
	}
	// nextElement returns the array item at a byte offset, and the offset of the next one.
	for step, i := path.nextElement(1); !step.isAbsent() && m.canContinue(); step, i = path.nextElement(i) {
		v = indexValue(m, v, step)
	}
	return v
}

// forEachChild calls visit for each member of an object or each item of an array. For an item, name is absent.
func (m *Machine) forEachChild(v Value, visit func(name, child Value)) {
	switch v.Kind() {
	case Array:
		m.chargeScanBudget(v) // counts v against the limit on the bytes that one run of a filter scans
		for item, i := v.nextElement(1); !item.isAbsent() && m.canContinue(); item, i = v.nextElement(i) {
			visit(Value{}, item)
		}
	case Object:
		m.chargeScanBudget(v)
		base := m.pushMembers(v)
		for i := base; i < len(m.members) && m.canContinue(); i++ {
			visit(m.members[i].name, m.members[i].value)
		}
		m.members = m.members[:base]
	}
}

// pushDescendants implements "..": it outputs v and everything nested in it, parents first.
func pushDescendants(m *Machine, v Value) {
	m.push(v)
	m.forEachChild(v, func(_, child Value) { pushDescendants(m, child) })
}

// pathsExpr implements paths(condition). It returns nil if condition may have several outputs.
func pathsExpr(condition *expr) *expr {
	if condition.evalOne == nil {
		return nil
	}
	var descend func(m *Machine, v, path Value)
	descend = func(m *Machine, v, path Value) {
		var n int64
		m.forEachChild(v, func(name, child Value) {
			if name.isAbsent() {
				name = m.newInteger(n, 0) // An array item is named by its index. The 0 means no flags.
				n++
			}
			childPath := addValues(m, path, newArray(m, []Value{name}))
			if m.isTrue(condition.evalOne(m, child)) {
				m.push(childPath)
			}
			descend(m, child, childPath)
		})
	}
	root := Value{text: []byte("[]")}
	return &expr{evalMany: func(m *Machine, in Value) { descend(m, in, root) }}
}

// walkExpr implements walk(f), which applies f to every nested value, children first. It returns nil if f is nil.
func walkExpr(f *expr) *expr {
	if f == nil {
		return nil
	}
	apply := atMostOneOutput(f)
	var visit editFunc
	// An editFunc returns the new value, and whether it differs from v.
	visit = func(m *Machine, v Value) (Value, bool) {
		if v.Kind() >= Array { // an array or an object
			v, _ = m.editChildren(v, visit)
		}
		if m.needsFallback {
			return Value{}, true
		}
		return apply(m, v), true
	}
	return &expr{evalOne: func(m *Machine, in Value) Value {
		out, _ := visit(m, in)
		return out
	}}
}

// atMostOneOutput adapts an expression that rarely has several outputs. If it does have several, gojq reruns the
// filter.
func atMostOneOutput(e *expr) unaryFunc {
	if e.evalOne != nil {
		return e.evalOne
	}
	return collectOutputs(e, func(m *Machine, outputs []Value) Value {
		if len(outputs) > 1 {
			return m.fallBack()
		}
		return firstOutput(m, outputs)
	}).evalOne
}

// compileFold compiles `foreach Query as Patterns (Start; Update; Extract)`, whose parts are the fields of f. If
// f.Extract is nil, it compiles reduce, which has the same form without that part. The loop's accumulator, its state, is
// kept in a register. The last output of Update becomes the next state.
func (c *compiler) compileFold(f gojq.Foreach, inputPath *pathNode) *expr {
	stateReg := c.newRegister()
	current := registerExpr(stateReg, nil)
	start := c.compileQuery(f.Start, inputPath)
	loop := c.compileDestructuring(c.compileQuery(f.Query, inputPath), f.Patterns, func() *expr {
		extract := constantExpr(Value{})
		if f.Extract != nil {
			extract = pipeExpr(current, c.compileQuery(f.Extract, nil))
		}
		// Pipe the state through the update, check the result, store it as the new state, and then evaluate extract.
		return bindRegister(pipeExpr(pipeExpr(current, c.compileQuery(f.Update, nil)), &expr{evalOne: checkStateDepth}), stateReg, extract)
	})
	if loop == nil {
		return nil
	}
	if f.Extract == nil {
		loop = collectOutputs(loop, func(m *Machine, _ []Value) Value { return m.registers[stateReg] })
	}
	return bindRegister(start, stateReg, loop)
}

// checkStateDepth returns the state v of a loop. If v may be nested too deeply, it falls back to gojq, which
// reports the error.
func checkStateDepth(m *Machine, v Value) Value {
	// Each level of nesting takes two brackets, so a short text need not be examined.
	if len(v.text) > 2*maxNestingDepth && bytes.Count(v.text, []byte("["))+bytes.Count(v.text, []byte("{")) > maxNestingDepth {
		return m.fallBack()
	}
	return v
}
